package process

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestDrain: after SIGTERM open connections stay open, new ones are refused,
// and /ready says so. The process ends with exit code 0 when its last
// connection ends, long before the deadline.
func TestDrain(t *testing.T) {
	needs.Declare(t)
	p := harness.StartPOP(t, harness.StartBackends(t, "sa"), harness.NoAffinity, "EDGEPROXY_DRAIN_SECS=600", "EDGEPROXY_LISTEN_ADDR="+harness.FreeAddress(t))
	open := []*harness.ClientConn{p.ConnectToBackend(t, ""), p.ConnectToBackend(t, ""), p.ConnectToBackend(t, "")}
	p.Signal(t, syscall.SIGTERM)
	harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckNotReady("draining") })
	harness.Eventually(t, harness.WaitTimeout, p.CheckConnectRefused)
	if a := p.MustRequest(t, "GET", "/health", ""); a.Code != 200 {
		t.Errorf("/health while draining: %+v", a)
	}
	harness.Eventually(t, harness.WaitTimeout, func() error { // the POP may still count those that CheckConnectRefused has reset
		if st := p.Status(t); st.Ready || st.Connections != 3 {
			return fmt.Errorf("status while draining: %+v", st)
		}
		return nil
	})
	p.SQL(t, "UPDATE backends SET healthy=0") // does not affect open connections
	for _, v := range open {
		v.CheckAlive(t)
	}
	for i, v := range open {
		select {
		case <-p.Ended:
			t.Fatalf("ended with %d connections open", len(open)-i)
		default:
		}
		v.CheckAlive(t)
		v.Close()
	}
	if code := p.Wait(t, harness.WaitTimeout); code != 0 {
		t.Errorf("exit code %d, want 0", code)
	}
	if _, err := os.Stat(p.DB + ".pop"); !os.IsNotExist(err) {
		t.Errorf("the address file is still there: %v", err)
	}
}

// TestDrainWithoutConnections: a POP without connections ends at once, whatever the deadline.
func TestDrainWithoutConnections(t *testing.T) {
	needs.Declare(t, needs.Time)
	for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT} {
		p := harness.StartPOP(t, nil, "EDGEPROXY_DRAIN_SECS=600")
		p.Signal(t, sig)
		if code := p.Wait(t, harness.WaitTimeout); code != 0 {
			t.Errorf("%s: exit code %d, want 0", sig, code)
		}
	}
}

func TestSignalDuringTheExit(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartPOP(t, nil)
	for end := time.Now().Add(harness.WaitTimeout); time.Now().Before(end) && p.Cmd.Process.Signal(syscall.SIGTERM) == nil; {
		runtime.Gosched()
	}
	if code := p.Wait(t, harness.WaitTimeout); code != 0 {
		t.Errorf("it ended with %s, want exit code 0", p.Cmd.ProcessState)
	}
}

// TestDrainDeadline: at the deadline open connections are reset, and the exit code is 0.
func TestDrainDeadline(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartPOP(t, harness.StartBackends(t, "sa"), "EDGEPROXY_DRAIN_SECS=0.5")
	open := p.ConnectToBackend(t, "")
	began := time.Now()
	p.Signal(t, syscall.SIGTERM)
	if text, err := harness.ReadAll(open.R); !errors.Is(err, syscall.ECONNRESET) || text != "" {
		t.Errorf("the client read %q, %v, want a reset", text, err)
	}
	if took := time.Since(began); took < 500*time.Millisecond {
		t.Errorf("cut after %s, want no earlier than 500 ms", took)
	}
	if code := p.Wait(t, harness.WaitTimeout); code != 0 {
		t.Errorf("exit code %d, want 0", code)
	}
	p.ExpectLog(t, `"end":"drained"`)
}

// TestSecondSignalEndsTheDrain: a later signal ends the drain at once. One
// right after the first does not, because timeout(1) sends two.
func TestSecondSignalEndsTheDrain(t *testing.T) {
	needs.Declare(t, needs.Quiet) // the first two signals must arrive within a moment
	p := harness.StartPOP(t, harness.StartBackends(t, "sa"), "EDGEPROXY_DRAIN_SECS=600")
	open := p.ConnectToBackend(t, "")
	p.Signal(t, syscall.SIGTERM)
	p.Signal(t, syscall.SIGTERM)
	harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckNotReady("draining") })
	<-time.After(2 * harness.SecondSignalDelay)
	open.CheckAlive(t)
	p.Signal(t, syscall.SIGTERM)
	if code := p.Wait(t, harness.WaitTimeout); code != 0 {
		t.Errorf("exit code %d, want 0", code)
	}
}

// TestNobodyIsResetByADrain: clients that connect while a POP stops accepting
// are served or refused. None is accepted and then dropped, which the client
// would see as a reset or a close.
func TestNobodyIsResetByADrain(t *testing.T) {
	needs.Declare(t, needs.Time)
	withEachRelayAndUser(t, testNobodyIsResetByADrain)
}

func testNobodyIsResetByADrain(t *testing.T, start popStarter) {
	// If the port closes when a SYN arrives, the client sends it again a
	// second later. By then no other program may have the port.
	p := start(harness.NoAffinity, "EDGEPROXY_DRAIN_SECS=60", "EDGEPROXY_LOG_LEVEL=info",
		harness.LongConnectTimeout, "EDGEPROXY_LISTEN_ADDR="+testkit.NewHost()+":0")
	var all sync.WaitGroup
	var mu sync.Mutex
	served, lost := 0, []string{}
	for range 4 {
		all.Go(func() {
			for {
				v, err := p.DialBackend("")
				if errors.Is(err, syscall.ECONNREFUSED) {
					return
				}
				mu.Lock()
				if served++; err != nil {
					lost = append(lost, err.Error())
				} else {
					v.Close()
				}
				mu.Unlock()
			}
		})
	}
	harness.Eventually(t, harness.WaitTimeout, func() error {
		mu.Lock()
		defer mu.Unlock()
		if served < 50 {
			return fmt.Errorf("%d clients served", served)
		}
		return nil
	})
	p.Signal(t, syscall.SIGTERM)
	all.Wait()
	if len(lost) > 0 {
		t.Errorf("%d of %d clients were lost: %q", len(lost), served, lost)
	}
	if code := p.Wait(t, harness.WaitTimeout); code != 0 {
		t.Errorf("exit code %d, want 0", code)
	}
}

// popStarter starts a POP with one backend and these settings.
type popStarter func(env ...string) *harness.POP

// withEachRelayAndUser runs a test with both relays, as the user of the tests and without privileges.
func withEachRelayAndUser(t *testing.T, test func(*testing.T, popStarter)) {
	for _, relay := range []string{"auto", "goroutine"} {
		for _, user := range []string{"same user", "unprivileged"} {
			t.Run(relay+", "+user, func(t *testing.T) {
				test(t, func(env ...string) *harness.POP {
					p := harness.NewPOP(t, append(env, harness.RelayPath+"="+relay)...)
					p.Seed(t, harness.StartBackends(t, "sa")...)
					if user == "unprivileged" {
						p.DropPrivileges(t)
					}
					p.Start(t)
					return p
				})
			})
		}
	}
}

// TestSignalDuringTheStart: a POP that is still starting obeys SIGTERM and
// SIGHUP as usual. The signal does not kill it.
func TestSignalDuringTheStart(t *testing.T) {
	needs.Declare(t, needs.Time)
	launched := func(t *testing.T) *harness.POP {
		p := harness.NewPOP(t)
		p.Launch(t)
		harness.Eventually(t, harness.WaitTimeout, func() error {
			_, err := os.Stat(p.DB + ".lock")
			return err
		})
		return p
	}
	t.Run("SIGTERM", func(t *testing.T) {
		needs.Declare(t)
		for range 10 {
			launched(t).Stop(t)
		}
	})
	t.Run("SIGHUP", func(t *testing.T) {
		needs.Declare(t)
		for range 10 {
			p := launched(t)
			p.Signal(t, syscall.SIGHUP)
			p.WaitFor(t, p.FindAddresses)
			p.Stop(t)
		}
	})
}
