package backends

import (
	"context"
	"net/http"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestRollingUpgradeWithLeasesAndASleeper takes a large mesh from the last release to this one, back, and forward again,
// POP by POP. Meanwhile clients queue for leased slots, and others wake a backend whenever it sleeps. No client fails.
// After each step the POPs agree on the lender, and the backend falls asleep, for which all POPs must report.
func TestRollingUpgradeWithLeasesAndASleeper(t *testing.T) {
	needs.Declare(t, needs.Landing, needs.Time, needs.Hosts)
	released := harness.BuildLastRelease(t)
	m := harness.PlanMesh(t, 3, harness.FanoutLimit+"=2", harness.NoHealthChecks, harness.LongConnectTimeout, harness.AllowLoopback,
		"EDGEPROXY_APP=web", "EDGEPROXY_BACKEND_WAIT_SECS=60")
	for _, p := range m.POPs {
		p.Program = filepath.Join(t.TempDir(), "edgeproxy")
		installProgram(t, p, released)
	}
	m.Start(t)
	sleeper := addLeasedAppAndSleeper(t, m)
	addSingleSlot(t, m.POPs[0])

	for _, program := range []string{harness.Binary, released, harness.Binary} {
		for _, p := range m.POPs {
			installProgram(t, p, program)
			visitDuring(t, m.POPs, func() {
				wakeDuring(t, sleeper, m.POPs, func() { p.Upgrade(t) })
			})
			awaitLender(t, m.POPs[0], m.POPs) // only that POP is in the backends' region
			harness.Eventually(t, harness.WaitTimeout, sleeper.CheckStopped)
		}
	}
}

// addLeasedAppAndSleeper adds the app web, whose backend has fewer slots than visitDuring has clients, and a sleeping backend at its path /model.
func addLeasedAppAndSleeper(t *testing.T, m *harness.Mesh) *harness.Sleeper {
	first := m.POPs[0]
	worker := harness.StartWebApp(t, "worker", func(http.ResponseWriter, *http.Request) {
		time.Sleep(50 * time.Millisecond) // the app's work
	})
	harness.MustRunAt(t, first, "service add web --mode tcp --http --affinity-ttl 0")
	harness.MustRunAt(t, first, "backend add web-1 --app web --region sa --pop= --addr %s --hard 5", worker)
	harness.MustRunAt(t, first, "route set web /model --to model --wait 60s")
	sleeper := harness.NewSleeper(t, "model-1", testkit.NewHost()) // at 127.0.0.1 its port could be that of a POP
	sleeper.RunAgent(t, first, "model")
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, sleeper.ID, "asleep")
	return sleeper
}

// wakeDuring sends a request to a sleeper that is stopped, at one POP after the other. It does so at the start
// of the event, and each time that the sleeper stops before its end.
func wakeDuring(t *testing.T, sleeper *harness.Sleeper, pops []*harness.POP, event func()) {
	var visitors []harness.Visitor
	for _, p := range pops {
		v := harness.NewVisitor(t, p.ListenAddr(), false)
		v.Transport.DisableKeepAlives = true
		visitors = append(visitors, v)
	}
	wake := func() {
		at := sleeper.Starts() % len(pops)
		if err := visitors[at].Check("http://app.test/model", "job", "200 OK", sleeper.ID); err != nil {
			t.Errorf("a request for the sleeper at POP %d: %v", at, err)
		}
	}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	running.Go(func() {
		for wake(); harness.WaitUntil(ctx, time.Now().Add(50*time.Millisecond)); {
			if sleeper.CheckStopped() == nil {
				wake()
			}
		}
	})
	event()
}
