package warnings

import (
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
)

func TestHollowBackendSaysWhatTheFallbackWaitsFor(t *testing.T) {
	for name, c := range map[string]struct {
		app     string
		options []string
		open    int64
		want    bool
	}{
		"open connection":     {"db", []string{"fallback", "standby"}, 1, true},
		"no connection":       {"db", []string{"fallback", "standby"}, 0, false},
		"the fallback itself": {"standby", []string{"fallback", "standby"}, 1, false},
		"HTTP":                {"db", []string{"fallback", "standby", "http", "1.1"}, 1, false},
	} {
		us, _ := twoPOPs()
		us.addService("db", ":5432", c.options...)
		us.addBackend("a", c.app)
		us.list() // gives the router the backend
		us.router.SetHollow("a", true)
		us.router.Slots.Inherit("a", c.open)
		all := us.list()
		i := slices.IndexFunc(all, func(w api.Warning) bool { return w.Help == "backend-hangs-up" })
		if i < 0 || strings.Contains(all[i].Text, "expect=") != c.want {
			t.Errorf("%s: %+v", name, all)
		}
	}
}
