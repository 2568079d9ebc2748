package main

import (
	"slices"
	"strconv"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/text/shellword"
)

// A POP before 1.1 lists its keys to any Serf member that asks, and the expelled POP is one until the mesh has
// switched to the new key. The command looks for such POPs itself, because the POP that it calls may be one of them.

// firstLevelWithoutLeak is the level that POPs of 1.1 announce in the tag "l".
const firstLevelWithoutLeak = 5

// leaksKeys reports whether a member is a POP before 1.1. Other Serf agents do not get the new key.
func leaksKeys(m api.Member) bool {
	level, _ := strconv.Atoi(m.Tags["l"]) // missing before 0.7
	return m.Tags["role"] == "edgeproxy" && level < firstLevelWithoutLeak
}

// warnOfKeyLeak names the live POPs that would give the new key to the expelled ones.
func (t *target) warnOfKeyLeak(members []api.Member, expelled []string) {
	var leaking []string
	for _, m := range members {
		if leaksKeys(m) && m.Status == "alive" && !slices.Contains(expelled, m.Name) {
			leaking = append(leaking, m.Name)
		}
	}
	if len(leaking) > 0 {
		t.cli.printStderr("warning: a version before 1.1 runs on " + strings.Join(leaking, ", ") + ", so an expelled machine that still runs can read the new cluster key: " +
			"finish this expulsion, upgrade each such POP, and expel again")
	}
}

// withKeyLeakCheck puts a second expulsion at the top of the checklist if a POP before 1.1 got the new key.
func withKeyLeakCheck(done api.Expulsion, members []api.Member) api.Expulsion {
	var leaking []string
	for _, p := range done.Staying {
		i := slices.IndexFunc(members, func(m api.Member) bool { return m.Name == p.Node })
		if i >= 0 && leaksKeys(members[i]) {
			leaking = append(leaking, p.Node)
		}
	}
	if len(leaking) == 0 {
		return done
	}
	again := api.Warning{
		Text:    "Cluster key: the expelled POP may have read the new one. Upgrade " + strings.Join(leaking, ", ") + " to 1.1 or later, and expel again.",
		Command: "edgeproxy pop expel",
	}
	for _, name := range done.Nodes {
		again.Command += " " + shellword.Quote(name)
	}
	done.Checks = slices.Insert(done.Checks, 0, again)
	return done
}
