package dispatch_test

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
)

func TestIsOnlyHTTP1(t *testing.T) {
	for _, c := range []struct {
		app, options string
		want         bool
	}{
		{"web", "", true},
		{"api", "", true},
		{"blue", "api/send_to=blue", true},
		{"blue", "tcp/http=1.1 tcp/send_to=blue", true},
		{"blue", "web/replay=1 blue/restrict_replay_from=web", true},
		{"blue", "tcp/http=h2c tcp/replay=1 blue/restrict_replay_from=tcp", false},
		{"tcp", "", false},
		{"api", "api/http=h2c", false},
		{"blue", "web/send_to=blue tcp/fallback=blue", false},
	} {
		if got := dispatch.IsOnlyHTTP1(snapshotOf(t, c.options), c.app); got != c.want {
			t.Errorf("%s with %q: %t", c.app, c.options, got)
		}
	}
}
