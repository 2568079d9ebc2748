package clustertests

import (
	"context"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testaids/mockbackend"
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
	harness.SkipUnlessEnabled(t, "netns")
	if err := harness.CheckNamespaceSupport(); err != nil {
		t.Fatal(err)
	}
	seed := harness.SeedOf(t)
	s := harness.NewStage(t, harness.NewNamespaces(t, seed, false), seed)
	play := func(script string) {
		t.Helper()
		steps, err := harness.ParseScript(script)
		if err != nil {
			t.Fatal(err)
		}
		s.Play("app on own machine", steps)
	}
	play("start 2\ndelay " + oneWayDelay.String() + " sa from us")
	apps := map[string]*localApp{}
	for name, p := range s.POPs {
		apps[name] = startLocalApp(t, p, "at-"+name)
		if err := p.RunCommand("backend", "add", "at-"+name, "--app", "myapp", "--region", name, "--addr", "127.0.0.1:3000"); err != nil {
			t.Fatal(err)
		}
	}
	play("within 20s state all at-sa up\nwithin 20s state all at-us up\nserving")

	s.SetBackendDied(time.Now().Add(time.Hour)) // until the app has stopped, all its connections may break
	apps["sa"].end()
	s.SetBackendDied(time.Now())
	quickest := time.Hour
	for range 20 {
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
	play("within 20s state all at-sa down\nserved")

	apps["sa"] = startLocalApp(t, s.POPs["sa"], "at-sa")
	play("within 20s state all at-sa up\nserving\nkill us\nwithin 20s state sa at-us down\nserved")
}
