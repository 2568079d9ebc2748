package backends

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"sync/atomic"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestSleeperWithFullDisks: a worker starts and sleeps again while no POP can write. Once its agent is dead too, its
// clients go to the fallback.
func TestSleeperWithFullDisks(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Time, needs.Debian("iproute2"))
	s := newSleepStage(t, "--http --fallback spare")
	spare := harness.NewSleeper(t, "spare-1", s.host)
	if err := spare.Start(); err != nil {
		t.Fatal(err)
	}
	harness.MustRunAt(t, s.home, "backend add spare-1 --app spare --addr %s --wait 60s", spare.Addr)
	for _, p := range s.pops {
		p.Stop(t)
		p.MoveToSmallDisk(t)
		p.Start(t)
	}
	s.expectServedAfterRestart()
	for _, p := range s.pops {
		p.SetDiskFull(t, true)
	}
	starts := s.worker.Starts()
	for range 2 {
		s.expectServed(s.send(request("POST /job")))
		s.awaitSleep()
	}
	s.expectStarts(starts + 2)

	s.agent.Kill()
	if got := post(t, s.listen); got != spare.ID {
		t.Errorf("without an agent, the client gets %q, want the fallback", got)
	}
	harness.WaitForWarning(t, s.far, true, "model-1", "no POP hears its agent")
}

// expectServedAfterRestart waits until the POP far reaches the worker again, and that has gone back to sleep.
func (s *sleepStage) expectServedAfterRestart() {
	s.far.WaitFor(s.t, func() error {
		if got := post(s.t, s.listen); got != s.worker.ID {
			return fmt.Errorf("the client gets %q", got)
		}
		return nil
	})
	s.awaitSleep()
}

// post returns the body of the response to a request that no POP repeats.
func post(t *testing.T, addr string) string {
	t.Helper()
	client := http.Client{Timeout: harness.StartupTimeout, Transport: &http.Transport{DisableKeepAlives: true}}
	res, err := client.Post("http://"+addr, "", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	body, _ := io.ReadAll(res.Body) // the caller compares it
	return string(body)
}

// TestSleeperInAPartition: the agent's POP is cut off. The other side starts the worker, and no side stops it until
// the partition ends.
func TestSleeperInAPartition(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Time, needs.Debian("iproute2"), needs.Debian("nftables"))
	m, network := harness.NewNetMesh(t, 3)
	own, other, worker := m.POPs[0], m.POPs[1], harness.NewSleeper(t, "model-1", network.HostAddr())
	harness.MustRunAt(t, own, "service add model --listen :8000 --mode tcp --http --wait 60s")
	harness.StartAgentWithToken(t, worker.ID, own.Token, "--app", "model", "--addr", worker.Addr, "--pop", own.API+","+other.API,
		"--start", worker.StartCommand(), "--stop", worker.StopCommand(), "--sleep-after", "1s")
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, worker.ID, "asleep")

	network.Cut(t, []int{0}, []int{1, 2})
	for _, i := range []int{2, 0} {
		if got := post(t, network.Addr(i)+":8000"); got != worker.ID {
			t.Fatalf("a client of POP %d gets %q", i, got)
		}
	}
	harness.WaitForWarning(t, own, true, "backends of model stay awake")
	if worker.CheckStopped() == nil || worker.Starts() != 1 {
		t.Errorf("the worker has stopped in the partition, and has had %d starts", worker.Starts())
	}
	network.Heal(t)
	harness.Eventually(t, harness.WaitTimeout, worker.CheckStopped)
	harness.WaitForWarning(t, own, false, "stay awake")
}

// TestSleeperWaitsForTheHealthCheckAndWarnsOfItsStop: without --check, no client meets an app that still loads. A stop
// that fails is a warning until one succeeds.
func TestSleeperWaitsForTheHealthCheckAndWarnsOfItsStop(t *testing.T) {
	needs.Declare(t, needs.Time)
	p, worker, listen, mended := harness.StartPOP(t, nil), harness.NewSleeper(t, "model-1", "127.0.0.1"), harness.FreeAddress(t), t.TempDir()+"/mended"
	var checks atomic.Int64
	worker.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/ready" {
			checks.Add(1)
		}
		if checks.Load() <= 3 {
			http.Error(w, "loading", http.StatusServiceUnavailable)
			return
		}
		fmt.Fprint(w, worker.ID)
	})
	p.MustRun(t, "service", "add", "model", "--listen", listen, "--mode", "tcp", "--http", "--health-check", "http path=/ready interval=15s")
	stop := fmt.Sprintf("[ -e %s ] || { echo no such unit; exit 5; }; %s", mended, worker.StopCommand())
	harness.StartAgentWithToken(t, worker.ID, p.RunToken(), "--app", "model", "--addr", worker.Addr, "--pop", p.API,
		"--start", worker.StartCommand(), "--stop", stop, "--sleep-after", "1s")
	p.WaitFor(t, func() error { return p.CheckState(worker.ID, "asleep") })
	if got := post(t, listen); got != worker.ID {
		t.Fatalf("the first client gets %q", got)
	}

	harness.WaitForWarning(t, p, true, "model-1 still runs", "stop failed (exit status 5): no such unit")
	if err := os.WriteFile(mended, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, harness.WaitTimeout, worker.CheckStopped)
	harness.WaitForWarning(t, p, false, "stop failed")
}
