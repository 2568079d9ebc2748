package conflicts

import (
	"fmt"
	"hash/fnv"
	"net/netip"
	"slices"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
)

// effect is a set of ways in which writes may let more clients reach an app.
type effect uint8

const (
	changesWay     effect = 1 << iota // a listener, a target or a guard
	removesService                    // the default listener may then serve the app
	addsBackend
	dropsGuard // only together with changesWay
)

// access is what one change does to the access of one app.
type access struct {
	effect effect
	digest uint64 // of the writes; equal if two POPs have made the same change, as by applying one file
}

func (a access) with(e effect, w Write) access {
	h := fnv.New64a()
	fmt.Fprint(h, w.Table, w.Key, w.Exists)
	for _, c := range w.Cells {
		if c.New.Kind() != crdt.Null && c.Column != "author" && c.Column != "created_ms" {
			fmt.Fprint(h, c.Column, c.New)
		}
	}
	return access{a.effect | e, a.digest + h.Sum64()}
}

// crosses reports whether two concurrent changes can together admit a client that neither admits.
func (a access) crosses(b access) bool {
	leavesBackend := func(x, y access) bool { return x.effect&removesService != 0 && y.effect&addsBackend != 0 }
	bothChangeWays := a.effect&b.effect&changesWay != 0
	return a.digest != b.digest && (bothChangeWays || leavesBackend(a, b) || leavesBackend(b, a))
}

// crossedApps returns the sorted apps whose access two changes cross. The app "" has the client rules for all apps.
func crossedApps(a, b map[string]access) (apps []string) {
	for _, pair := range [][2]map[string]access{{a, b}, {b, a}} {
		one, other := pair[0], pair[1]
		for app, change := range one {
			isSame := change.digest == other[app].digest
			if change.crosses(other[app]) || !isSame && change.crosses(other[""]) {
				apps = append(apps, app)
			}
		}
	}
	slices.Sort(apps)
	return slices.Compact(apps)
}

func effectOf(w Write) effect {
	switch {
	case w.Table == "services" && !w.Exists:
		return changesWay | removesService
	case w.Table == "services" && (w.cell("listen").Column != "" || w.cell("sni").Column != ""),
		w.Table == "options" && w.Owner.Table == "services" && optionChangesWay(w),
		w.Table == "client_rules" && admits(w):
		return changesWay
	case w.Table == "backends" && textOf(w.cell("app").New) != "":
		return addsBackend
	}
	return 0
}

func optionChangesWay(w Write) bool {
	_, _, option := schema.CutOptionID(textOf(w.Key))
	if option != "restrict_routes" {
		return schema.Restricts(option) || option == "send_to" || option == "fallback"
	}
	value := w.cell("value")
	before, _ := httproute.Split(textOf(value.Old)) // an invalid line closes the site
	after, _ := httproute.Split(textOf(value.New))
	for _, items := range []httproute.Items{before, after} {
		for item := range items {
			if role := httproute.RoleOf(item.Setting); before[item] != after[item] && role != httproute.Decorates && role != httproute.Limits {
				return true
			}
		}
	}
	return false
}

// admits reports whether the write of a client rule ends a denial or begins an allowance.
func admits(w Write) bool {
	action := w.cell("action")
	return textOf(action.Old) == "deny" || textOf(action.New) == "allow"
}

// isRuleForOneAddress reports whether the write is of a client rule for a single address.
func isRuleForOneAddress(w Write) bool {
	if w.Table != "client_rules" {
		return false
	}
	network, _ := netip.ParsePrefix(w.value("clients")) // invalid for a country, and for all
	addr, _ := netip.ParseAddr(w.value("clients"))
	return network.IsSingleIP() || addr.IsValid()
}
