package deploy

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
)

// releaseOf returns the backends of texts such as "a1 idle agent". The letter of an ID is the host, and its digit the port.
func releaseOf(texts string) (release api.Release) {
	for text := range strings.SplitSeq(texts, ", ") {
		words := strings.Fields(text)
		has := func(word string) bool { return slices.Contains(words, word) }
		addr := netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, text[0]}), uint16(text[1]-'0'))
		b := api.ReleaseBackend{ID: words[0], Addr: addr.String(), Port: addr.Port(), Disabled: has("disabled"), Registered: has("agent"), Expired: has("expired")}
		_, b.POP, _ = strings.Cut(b.ID, "@")
		if has("idle") || b.Disabled {
			release.Idle = append(release.Idle, b)
		} else {
			release.Serving = append(release.Serving, b)
		}
	}
	return release
}

func describeSelection(s selection, err error) string {
	switch {
	case err != nil:
		return "error: " + err.Error()
	case s.awaited != "":
		return "waits: " + s.awaited
	}
	return fmt.Sprint(ids(s.chosen), " and copies of ", s.twinless)
}

func TestByPort(t *testing.T) {
	for name, c := range map[string]struct{ backends, want string }{
		"a twin on each machine":        {"a1, b1, a2 idle, b2 idle", "[a2 b2] and copies of []"},
		"a missing twin":                {"a1, b1, a2 idle", "[a2] and copies of [b1]"},
		"the same address at two POPs":  {"a1@eu, a1@us, a2@eu idle", "[a2@eu] and copies of [a1@us]"},
		"a machine that does not serve": {"a1, a2 idle, b1 idle, b2 idle", "[a2] and copies of []"},
		"the port serves already":       {"a2, a1 idle", "[a2] and copies of []"},
		"both ports serve":              {"a1 agent, a2 agent", "[a2] and copies of []"},
		"the machine of a lost agent":   {"a1, a2 idle, b1 agent expired", "[a2] and copies of []"},
		"an agent has yet to register":  {"a1 agent", "waits: no agent has registered port 2 beside a1"},
		"the twin has lost its agent":   {"a1 agent, a2 agent expired", "waits: no agent has registered port 2 beside a1"},
		"a disabled twin":               {"a1, a2 disabled", "error: the backend a2 is disabled"},
		"two on one machine":            {"a1, a3, a2 idle", "error: a1, a3 serve on one machine"},
		"none serves":                   {"a1 idle, a2 idle", "error: no backend serves now"},
	} {
		if got := describeSelection(byPort(releaseOf(c.backends), 2)); !strings.HasPrefix(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestByPatterns(t *testing.T) {
	for name, c := range map[string]struct{ backends, patterns, want string }{
		"as many as it replaces":   {"a1, b1, a2, b2 idle", "*2", "[a2 b2]"},
		"fewer than it replaces":   {"a1, b1, a2", "*2", "waits: only a2 would replace a1, b1"},
		"fewer, by their IDs":      {"a1, b1, a2", "a2", "[a2]"},
		"a lost agent is not due":  {"a1, b1 expired, a2", "*2", "[a2]"},
		"patterns that overlap":    {"a1, a2, b2", "a2 *2", "[a2 b2]"},
		"one pattern has no match": {"a1, a2", "a2 b2", `waits: no backend matches "b2"; the app has a1, a2`},
		"a port in place of an ID": {"a1, a2", ":3000", `error: no backend has the ID ":3000"; for a port, give --port 3000`},
		"the match has no agent":   {"a1, a2 expired", "a2", "waits: no backend matches"},
		"the only match, disabled": {"a1, a2 disabled", "*2", "error: the backend a2 is disabled"},
		"one of two, disabled":     {"a1, a2 disabled, b2 idle", "*2", "[b2]"},
	} {
		if got := describeSelection(byPatterns(releaseOf(c.backends), strings.Fields(c.patterns))); !strings.HasPrefix(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestOnlyAStarIsSpecialInAPattern(t *testing.T) {
	for pattern, want := range map[string]bool{
		"eu/web-1": true, "*": true, "*web*": true, "eu/web-1*": true, "e*-*": true,
		"web": false, "eu/web": false, "*web": false, "EU/*": false,
		"eu/web.1": false, "eu/web-?": false, "eu/web-[1]": false, `\*`: false, "(": false, "\xff": false,
	} {
		if got := matches(pattern, "eu/web-1"); got != want {
			t.Errorf("%q: got %v", pattern, got)
		}
	}
}
