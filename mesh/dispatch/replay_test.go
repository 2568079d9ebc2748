package dispatch_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
)

func TestWaysOfReplays(t *testing.T) {
	for options, want := range map[string]string{
		"t/restrict_replay_from=web":                                                    "",
		"web/replay=1 t/restrict_replay_from=web":                                       "a replay behind the service web: [t]",
		"web/replay=1 t/restrict_replay_from=api t/fallback=f":                          "a replay behind the route /api of web: [t f]",
		"web/replay=1 api/replay=0 t/restrict_replay_from=api":                          "",
		"web/replay=1 t/restrict_replay_from=web t/replay=1 u/restrict_replay_from=t":   "a replay behind the service web: [t]",
		"web/replay=1 t/restrict_replay_from=web t/restrict_private=1 t/fallback=f":     "a replay behind the service web: []",
		"web/replay=1 web/restrict_replay_from=api api/http=1.1 api/replay=1":           "a replay behind the route /api of web: []",
		"web/replay=1 web/restrict_replay_from=web tcp/restrict_replay_from=mistyped-1": "",
	} {
		snap := snapshotOf(t, options)
		var got []string
		for _, w := range dispatch.All(snap, new(snap.Service("web"))) {
			if w.RouterOptions != nil {
				got = append(got, fmt.Sprint(w, ": ", w.Open()))
			}
		}
		if strings.Join(got, ", ") != want {
			t.Errorf("with %s: %q, want %q", options, got, want)
		}
	}
}

func TestWhyAReplayIsBlocked(t *testing.T) {
	snap := snapshotOf(t, "t/restrict_replay_from=web u/restrict_replay_from=web u/restrict_private=1 db/restrict_private=1")
	snap.Backends = snap.Backends.With(map[string]*mesh.Backend{"plain-1": {ID: "plain-1", App: "plain"}})
	for app, want := range map[string]string{
		"t":     "",
		"tcp":   "app tcp lacks --replay-from web",
		"plain": "app plain lacks --replay-from web",
		"typo":  `there is no app "typo"`,
		"u":     "app u is closed: the app is private; the target of a replay does not need --private",
		"db":    "app db is closed: the app is private",
	} {
		if got := dispatch.ReplayBlock(snap, "web", app).String(); got != want {
			t.Errorf("%s: got %q, want %q", app, got, want)
		}
	}
}

func TestNoDefaultListenerServesTheTargetOfAReplay(t *testing.T) {
	for _, more := range []string{"", "t/http=1.1", "t/http=1.1 t/restrict_maintenance=1"} {
		snap := snapshotOf(t, "t/restrict_replay_from=tcp t/fallback=f "+more)
		for _, app := range []string{"t", "f"} {
			for _, setting := range []string{"", dispatch.AllApps, app} {
				if dispatch.AtDefault(snap, setting, app) {
					t.Errorf("with %q, the listener for %q serves %s", more, setting, app)
				}
			}
		}
		if !dispatch.AtDefault(snap, "tcp", "tcp") {
			t.Errorf("with %q, the router has lost the default listener", more)
		}
	}
}

func TestAReplayHasTheOptionsOfItsRouter(t *testing.T) {
	snap := snapshotOf(t, "web/replay=1 web/long_jobs=1 web/answer_timeout_secs=7 t/restrict_replay_from=api t/answer_timeout_secs=9")
	if got := dispatch.JobTime(snap, "t", time.Hour); got != 7*time.Second {
		t.Errorf("a job may take %v", got)
	}
}
