package clustertests

import (
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// waitForWarning waits until the status of p has a warning with these words, or until it has none.
func waitForWarning(t *testing.T, p *harness.POP, want bool, words ...string) {
	t.Helper()
	harness.Eventually(t, 4*harness.ConvergeTimeout, func() error {
		all := p.Status(t).Warnings
		if slices.ContainsFunc(all, func(w api.Warning) bool { return harness.ContainsAll(w.String(), words) }) != want {
			return fmt.Errorf("a warning with %q: want %v, there are %v", words, want, all)
		}
		return nil
	})
}

// TestSettingsThatMustAgree: both POPs name a setting that differs, but not one that only one of them uses.
func TestSettingsThatMustAgree(t *testing.T) {
	t.Parallel()
	m := harness.PlanMesh(t, 2)
	a, b := m.POPs[0], m.POPs[1]
	b.SetEnv(harness.FanoutLimit, "77")
	b.SetEnv("EDGEPROXY_DNS_ADDR", "127.0.0.1:0")
	b.SetEnv("EDGEPROXY_DNS_DOMAIN", "corp")
	m.Start(t)
	for _, p := range m.POPs {
		waitForWarning(t, p, true, "fanout_limit differs", a.Node, b.Node)
		waitForWarning(t, p, false, "dns_domain")
	}
}

// TestBackendsOfLostPOP: the backends behind a POP that leaves are named until they are removed.
func TestBackendsOfLostPOP(t *testing.T) {
	harness.SkipUnlessEnabled(t, "long")
	t.Parallel()
	m := harness.NewMesh(t, 2)
	a, b := m.POPs[0], m.POPs[1]
	b.MustRun(t, "backend", "add", "my db", "--app", "db", "--region", "us", "--addr", harness.StartBackend(t, "db", "us").Addr.String())
	harness.WaitForStateOnAll(t, harness.ConvergeTimeout, m.POPs, "my db", "up")
	waitForWarning(t, a, false, "not in the mesh")
	const command = "edgeproxy backend remove 'my db'"
	if code, _, errs := b.Run(t, "leave"); code != 0 || !strings.Contains(errs, command) {
		t.Errorf("leave: exit code %d: %s", code, errs)
	}
	b.Wait(t, harness.WaitTimeout)
	waitForWarning(t, a, true, "not in the mesh", b.Node, command)
	if code, _, errs := a.Run(t, "pop", "forget", b.Node); code != 0 || !strings.Contains(errs, command) {
		t.Errorf("forget: exit code %d: %s", code, errs)
	}
	waitForWarning(t, a, true, "not in the mesh", b.Node, command)
	a.MustRun(t, "backend", "remove", "my db")
	waitForWarning(t, a, false, "db")
}

// TestRemovedLog: a POP says that the write-ahead log was removed after it was killed.
func TestRemovedLog(t *testing.T) {
	t.Parallel()
	p := harness.StartPOP(t, harness.StartBackends(t, "eu"))
	p.WaitForCheckpoint(t)
	p.MustRun(t, "backend", "set", "eu-1", "--weight", "4")
	p.Kill(t)
	harness.RemoveAll(t, p.DB+"-wal")
	p.Start(t)
	waitForWarning(t, p, true, "write-ahead log was removed")
}

// TestAgentsWithOneID: the agent whose registration was replaced says so, and so does status.
func TestAgentsWithOneID(t *testing.T) {
	t.Parallel()
	p := harness.StartPOP(t, nil, harness.AllowLoopback)
	first, second := harness.StartBackend(t, "api", "eu"), harness.StartBackend(t, "api", "eu")
	replaced := startAgent(t, first, []*harness.POP{p}, "--interval", "100ms")
	harness.WaitForStateOnAll(t, harness.ConvergeTimeout, []*harness.POP{p}, "api", "up")
	waitForWarning(t, p, false, "two agents")
	startAgent(t, second, []*harness.POP{p})
	waitForWarning(t, p, true, "two agents use the id api", first.Addr.String()+" gets none")
	harness.Eventually(t, harness.WaitTimeout, func() error { return replaced.log.CheckLine("its own --id", second.Addr.String()) })
}

// TestDrainResetsBehindPOP: a backend gets a reset if the drain of its POP cuts the client of another POP.
func TestDrainResetsBehindPOP(t *testing.T) {
	harness.SkipUnlessEnabled(t, "long")
	t.Parallel()
	m := harness.NewMesh(t, 2, harness.NoHealthChecks, "EDGEPROXY_DRAIN_SECS=0.2")
	ended := make(chan error, 1)
	addr := harness.StartHandler(t, func(c *net.TCPConn) {
		_, _ = io.WriteString(c, "x")
		_, err := io.Copy(io.Discard, c)
		ended <- err
	})
	m.POPs[1].MustRun(t, "backend", "add", "store", "--app", "store", "--region", "us", "--addr", addr.String())
	harness.WaitForStateOnAll(t, harness.ConvergeTimeout, m.POPs, "store", "up")
	client := m.POPs[0].Connect(t, []byte("half of an upload"))
	if _, err := client.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	m.POPs[1].Stop(t)
	_, err := io.Copy(io.Discard, client)
	if backendErr := <-ended; !errors.Is(err, syscall.ECONNRESET) || !errors.Is(backendErr, syscall.ECONNRESET) {
		t.Errorf("the client gets %v, the backend %v; want resets", err, backendErr)
	}
}

// TestNoPathToSilentPOP: explain shows no path to a POP that has fallen silent.
func TestNoPathToSilentPOP(t *testing.T) {
	harness.SkipUnlessEnabled(t, "long")
	t.Parallel()
	m := harness.NewMesh(t, 2)
	a, b := m.POPs[0], m.POPs[1]
	b.MustRun(t, "backend", "add", "store", "--app", "store", "--region", "us", "--addr", harness.StartBackend(t, "store", "us").Addr.String())
	showsPath := func(want bool) func() error {
		return func() error {
			if _, out, _ := a.Run(t, "explain", "192.0.2.9"); strings.Contains(out, "Path to POP") != want {
				return errors.New(out)
			}
			return nil
		}
	}
	harness.Eventually(t, harness.ConvergeTimeout, showsPath(true))
	b.Signal(t, syscall.SIGSTOP)
	defer b.Signal(t, syscall.SIGCONT)
	harness.Eventually(t, 4*harness.ConvergeTimeout, func() error {
		if out := a.MustRun(t, "pop", "list"); !strings.Contains(out, "silent") {
			return errors.New(out)
		}
		return nil
	})
	if err := showsPath(false)(); err != nil {
		t.Error(err)
	}
}
