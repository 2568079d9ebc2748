//go:build slow

package networks

import (
	"context"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/mockbackend"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// oneWayDelay is the time that a packet takes from one machine to the other.
const oneWayDelay = 40 * time.Millisecond

// localApp is an app at 127.0.0.1:3000 of a POP's machine.
type localApp struct{ end func() }

func startLocalApp(t *testing.T, p *harness.POP, id string) *localApp {
	t.Helper()
	ln, err := harness.ListenIn(p.Netns, "127.0.0.1:3000")
	if err != nil {
		t.Fatal(err)
	}
	b, err := mockbackend.NewTCP(mockbackend.Config{ID: id, Region: p.Setting("EDGEPROXY_REGION")})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() { _ = b.Serve(ctx, ln); close(done) }()
	app := &localApp{end: func() { cancel(); <-done }}
	t.Cleanup(app.end)
	return app
}

// TestAppOnOwnMachine: two distant machines have a POP and the same app at 127.0.0.1:3000 each.
// While one app is down, clients of both POPs are served. When one POP dies, clients of the other
// one are served. The app on the other machine costs one round trip.
func TestAppOnOwnMachine(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Root)
	seed := harness.SeedOf(t)
	s := harness.NewStage(t, harness.NewNamespaces(t, seed, false), seed)
	s.PlayLines("start 2", "delay "+oneWayDelay.String()+" sa from us")
	apps := map[string]*localApp{}
	for name, p := range s.POPs {
		apps[name] = startLocalApp(t, p, "at-"+name)
		p.MustRun(t, "backend", "add", "at-"+name, "--app", "myapp", "--region", name, "--addr", "127.0.0.1:3000")
	}
	s.PlayLines("within 20s state all at-sa up", "within 20s state all at-us up", "serving")

	s.SetBackendDied(time.Now().Add(time.Hour)) // until the app has stopped, all its connections may break
	apps["sa"].end()
	s.SetBackendDied(time.Now())
	quickest := time.Hour
	for i := 0; i < 20 || i < 500 && quickest >= 3*oneWayDelay; i++ { // a busy machine needs more tries
		began := time.Now()
		if err := s.POPs["sa"].CheckBackend("200.160.2.3", "at-us"); err != nil {
			t.Fatal(err)
		}
		quickest = min(quickest, time.Since(began))
	}
	t.Logf("a greeting from the other machine's app takes %s, with a round trip of %s", quickest, 2*oneWayDelay)
	if quickest >= 3*oneWayDelay {
		t.Error("that is more than one round trip")
	}
	s.PlayLines("within 20s state all at-sa down", "served")

	apps["sa"] = startLocalApp(t, s.POPs["sa"], "at-sa")
	s.PlayLines("within 20s state all at-sa up", "serving", "kill us", "within 20s state sa at-us down", "served")
}
