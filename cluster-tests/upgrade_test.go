package clustertests

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
)

// upgrade runs "edgeproxy upgrade". Afterwards another process serves, which
// ends with the test.
func (p *pop) upgrade(t testing.TB) {
	t.Helper()
	code, out, stderr := p.run(t, "upgrade", "--api", p.apiAddr())
	if code != 0 {
		t.Fatalf("upgrade ended with %d: %s%s", code, out, stderr)
	}
	p.followUpgrade(t)
}

// followUpgrade updates p to the process that serves after an upgrade, and ends the
// test if that is still the old one.
func (p *pop) followUpgrade(t testing.TB) {
	t.Helper()
	old := p.PID
	st := p.status(t)
	if st.PID == old || st.PID == 0 {
		t.Fatalf("process %d serves, which did before", st.PID)
	}
	if err := p.findAddressesOf(st.PID); err != nil {
		t.Error(err)
	}
	pid := st.PID
	t.Cleanup(func() { // not started by this process, so it is polled and not waited for
		_ = syscall.Kill(pid, syscall.SIGTERM)
		for end := time.Now().Add(secondSignalDelay); isRunning(pid) && time.Now().Before(end); <-time.After(10 * time.Millisecond) {
		}
		_ = syscall.Kill(pid, syscall.SIGTERM)
		eventually(t, waitTimeout, func() error {
			if isRunning(pid) {
				return fmt.Errorf("process %d does not end", pid)
			}
			return nil
		})
	})
}

// isRunning reports whether there is such a process. Zombies do not count: in a
// container without an init they stay.
func isRunning(pid int) bool {
	if syscall.Kill(pid, 0) != nil {
		return false
	}
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	return err != nil || !strings.Contains(string(stat), ") Z ")
}

// startConnecting opens connections without a pause, each for one exchange, until end is
// called. end returns the first failure. There are at least a hundred
// connections, also on a machine on which an upgrade takes no time.
func (p *pop) startConnecting(clients int) (end func() error) {
	var (
		all    sync.WaitGroup
		visits atomic.Int64
		failed atomic.Pointer[error]
		over   atomic.Bool
	)
	for range clients {
		all.Go(func() {
			for !over.Load() || visits.Load() < 100 {
				v, err := p.dialBackend("")
				if err == nil {
					err = v.echo("hello")
					_ = v.SetLinger(0) // a reset, so that none of so many stays in TIME_WAIT
					v.Close()
				}
				if err != nil {
					failed.CompareAndSwap(nil, &err)
					return
				}
				visits.Add(1)
			}
		})
	}
	return func() error {
		over.Store(true)
		all.Wait()
		if err := failed.Load(); err != nil {
			return fmt.Errorf("of the storm, after %d: %w", visits.Load(), *err)
		}
		return nil
	}
}

// TestUpgrade: during three upgrades in a row 500 connections stay open, and
// all new ones are served. Another POP counts the open ones before and after.
func TestUpgrade(t *testing.T) {
	t.Parallel()
	const lasting = 500
	rows := startBackends(t, "sa")
	p := startPOP(t, rows, noAffinity, "EDGEPROXY_NODE_ID=up", noHealthChecks)
	other := newPOP(t, noAffinity, "EDGEPROXY_NODE_ID=other", noHealthChecks)
	other.setEnv("EDGEPROXY_JOIN", p.Gossip)
	other.start(t)
	kept, err := p.openMany(lasting)
	defer closeAll(kept)
	if err != nil {
		t.Fatal(err)
	}
	id := rows[0].id
	counted := func(n int64) {
		t.Helper()
		eventually(t, waitTimeout, func() error {
			b, err := other.backendInfo(id)
			if err == nil && b.Connections != n {
				err = fmt.Errorf("the other POP counts %d connections of %s, want %d", b.Connections, id, n)
			}
			return err
		})
	}
	counted(lasting)
	end := p.startConnecting(4)
	first := p.PID
	for range 3 {
		p.upgrade(t)
		kept = append(kept, p.connectToBackend(t, "")) // so that each process has one
	}
	if err := end(); err != nil {
		t.Error(err)
	}
	counted(lasting + 3)
	p.waitForConnections(t, lasting+3) // older processes report theirs only a few times a second
	for _, v := range kept {
		if err := v.echo("still there?"); err != nil {
			t.Fatal(err)
		}
	}
	if !isRunning(first) {
		t.Error("the first process has ended before its connections")
	}
	if st := p.status(t); !st.Ready {
		t.Errorf("after three upgrades: not ready: %v", st.Reasons)
	}
	closeAll(kept)
	counted(0)
	eventually(t, waitTimeout, func() error {
		if isRunning(first) {
			return errors.New("the first process runs on without a connection")
		}
		return nil
	})
}

// useOwnBinary gives the POP its own copy of the binary. install replaces the copy
// by a shell script.
func (p *pop) useOwnBinary(t testing.TB) (install func(script string)) {
	t.Helper()
	put := func(body []byte) {
		t.Helper()
		overwrite(t, p.program+".new", body)
		if err := os.Chmod(p.program+".new", 0o755); err != nil {
			t.Fatal(err)
		}
		rename(t, p.program+".new", p.program)
	}
	p.program = p.dir + "/edgeproxy"
	body, err := os.ReadFile(binary)
	if err != nil {
		t.Fatal(err)
	}
	put(body)
	return func(script string) { t.Helper(); put([]byte("#!/bin/sh\n" + script + "\n")) }
}

// TestUpgradeFails: whatever has replaced the binary, the POP goes on to serve.
// If the new process does not start, the old one goes on. If it fails only
// while it takes over, the old binary is started again.
func TestUpgradeFails(t *testing.T) {
	t.Parallel()
	p := newPOP(t, noAffinity)
	install := p.useOwnBinary(t)
	p.seed(t, startBackends(t, "sa")...)
	p.start(t)
	one := p.connectToBackend(t, "")
	end := p.startConnecting(2)
	refused := func(words ...string) {
		t.Helper()
		code, out, stderr := (&pop{dir: p.dir, env: p.env}).run(t, "upgrade", "--api", p.apiAddr())
		if code == 0 {
			t.Errorf("upgrade ended with 0: %s", out)
		}
		for _, w := range words {
			if !strings.Contains(stderr, w) {
				t.Errorf("upgrade says %q, want %q in it", stderr, w)
			}
		}
	}

	install("exit 3")
	refused("did not start")
	install("exec " + binary + ` "$@" --region ""`)
	refused("did not start")
	if st := p.status(t); st.PID != p.PID || !st.Ready {
		t.Fatalf("process %d serves, ready %v; want %d", st.PID, st.Ready, p.PID)
	}
	if err := os.Chmod(p.program, 0o644); err != nil {
		t.Fatal(err)
	}
	refused("permission denied", p.program)

	// The new process tries its addresses before the old one gives anything up.
	if err := os.Chmod(p.program, 0o755); err != nil {
		t.Fatal(err)
	}
	install("exec " + binary + ` "$@" --listen 192.0.2.1:1`)
	refused("did not start")
	if st := p.status(t); st.PID != p.PID || !st.Ready {
		t.Fatalf("process %d serves, ready %v; want %d", st.PID, st.Ready, p.PID)
	}

	// This process reads its settings and reports that it is ready. Only when
	// it takes over does it find that its database cannot be there.
	install("exec " + binary + ` "$@" --db /proc/no/such/routing.db`)
	refused("did not take over", "binary that ran before")
	p.followUpgrade(t)
	p.expectLog(t, "taken back")
	one.checkAlive(t)

	install("exec " + binary + ` "$@"`)
	if err := syscall.Kill(p.PID, syscall.SIGUSR2); err != nil {
		t.Fatal(err)
	}
	was := p.PID
	eventually(t, waitTimeout, func() error {
		a, err := p.request("GET", "/api/v1/status", "")
		var st api.Status
		if err == nil {
			err = json.Unmarshal([]byte(a.body), &st)
		}
		if err == nil && st.PID == was {
			err = errors.New("the old process serves")
		}
		return err
	})
	p.followUpgrade(t)
	one.checkAlive(t)
	if err := end(); err != nil {
		t.Error(err)
	}
}

// TestUpgradeMoves: if the settings have another listen address, the new
// process listens there and no longer at the old one. Open connections and the
// listeners of services go on.
func TestUpgradeMoves(t *testing.T) {
	t.Parallel()
	p := newPOP(t, noAffinity, serveAllApps)
	config := p.dir + "/edgeproxy.yaml"
	p.args = []string{"serve", "--config", config}
	p.env = slices.DeleteFunc(p.env, func(e string) bool { return strings.HasPrefix(e, "EDGEPROXY_LISTEN_ADDR=") })
	from, to := freeAddress(t), freeAddress(t)
	overwrite(t, config, []byte("listen_addr: "+from+"\n"))
	p.seed(t, startBackends(t, "sa")...)
	p.start(t)
	one := p.connectToBackend(t, "")
	svc := freeAddress(t)
	p.sql(t, insertServiceSQL("myapp", map[string]string{"listen": svc}))
	waitForListener(t, svc)
	overwrite(t, config, []byte("listen_addr: "+to+"\n"))
	p.upgrade(t)
	for range 16 { // the service may have several sockets, of which the kernel chooses one for each connection
		clientsOf(svc).connectToBackend(t, "").checkAlive(t)
	}
	if p.Listen != to {
		t.Errorf("it listens on %s, want %s", p.Listen, to)
	}
	p.connectToBackend(t, "").checkAlive(t)
	one.checkAlive(t)
	eventually(t, waitTimeout, func() error {
		c, err := net.Dial("tcp", from)
		if err == nil {
			c.Close()
			return errors.New("somebody still listens at the old address")
		}
		return nil
	})
}

// TestUpgradeKeepsAffinity: after an upgrade a client still gets the same
// backend, although another one has less load.
func TestUpgradeKeepsAffinity(t *testing.T) {
	t.Parallel()
	p := startWithTwoBackends(t)
	v := p.connectToBackend(t, "200.160.2.3")
	backend := v.backend
	v.Close()
	p.connectToBackend(t, "200.160.2.4")
	for range 3 { // load on it, so that the other one is better
		if got := p.connectToBackend(t, "200.160.2.3").backend; got != backend {
			t.Fatalf("the client has %s, then %s", backend, got)
		}
	}
	p.upgrade(t)
	if e := p.explain(t, "200.160.2.3"); e.Chosen != backend || e.Reason != "affinity" {
		t.Errorf("after the upgrade: %s for %s, want %s for affinity", e.Chosen, e.Reason, backend)
	}
	if n := p.status(t).Bindings; n != 2 {
		t.Errorf("%d bindings, want 2", n)
	}
}

// TestUpgradeAndEnd: if a POP gets SIGTERM while its new process starts, both
// processes end.
func TestUpgradeAndEnd(t *testing.T) {
	t.Parallel()
	p := newPOP(t, noAffinity)
	install := p.useOwnBinary(t)
	p.start(t)
	// The new process writes its id to the file there, and then waits for the
	// file proceed.
	there, proceed := p.dir+"/there", p.dir+"/proceed"
	install(fmt.Sprintf("echo $$ >%[1]s.new; mv %[1]s.new %[1]s\nuntil [ -e %[2]s ]; do sleep 0.01; done\nexec %[3]s \"$@\"", there, proceed, binary))
	p.signal(t, syscall.SIGUSR2)
	var heir int
	eventually(t, waitTimeout, func() error {
		body, err := os.ReadFile(there)
		if err == nil {
			_, err = fmt.Sscan(string(body), &heir)
		}
		return err
	})
	t.Cleanup(func() { _ = syscall.Kill(heir, syscall.SIGKILL) })
	p.signal(t, syscall.SIGTERM)
	p.expectLog(t, "draining")
	overwrite(t, proceed, nil)
	eventually(t, waitTimeout, func() error {
		if isRunning(heir) {
			return fmt.Errorf("process %d runs on", heir)
		}
		return nil
	})
	eventually(t, waitTimeout, p.checkConnectRefused) // the POP logs "draining" a moment before it refuses connects
}
