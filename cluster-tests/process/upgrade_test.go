package process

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
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// startConnecting opens one connection after the other, each for one exchange, until end is
// called. end returns the first failure. There are at least a hundred
// connections, also on a machine on which an upgrade takes no time.
func startConnecting(p *harness.POP, clients int) (end func() error) {
	var (
		all    sync.WaitGroup
		visits atomic.Int64
		failed atomic.Pointer[error]
		over   atomic.Bool
	)
	for range clients {
		all.Go(func() {
			for !over.Load() || visits.Load() < 100 {
				v, err := p.DialBackend("")
				if err == nil {
					err = v.Echo("hello")
					_ = v.SetLinger(0) // a reset, so that none of so many stays in TIME_WAIT
					v.Close()
				}
				if err != nil {
					failed.CompareAndSwap(nil, &err)
					return
				}
				visits.Add(1)
				<-time.After(harness.Poll)
			}
		})
	}
	return func() error {
		over.Store(true)
		all.Wait()
		if err := failed.Load(); err != nil {
			return fmt.Errorf("after %d connections: %w", visits.Load(), *err)
		}
		return nil
	}
}

// TestUpgrade: during three upgrades in a row 500 connections stay open, and
// all new ones are served. Another POP counts the open ones before and after.
func TestUpgrade(t *testing.T) {
	needs.Declare(t, needs.Landing)
	const lasting = 500
	rows := harness.StartBackends(t, "sa")
	p := harness.StartPOP(t, rows, harness.NoAffinity, "EDGEPROXY_NODE_ID=up", harness.NoHealthChecks, harness.LongConnectTimeout)
	other := harness.NewPOP(t, harness.NoAffinity, "EDGEPROXY_NODE_ID=other", harness.NoHealthChecks)
	other.SetEnv("EDGEPROXY_JOIN", p.Gossip)
	other.Start(t)
	kept, err := p.OpenMany(lasting)
	defer harness.CloseAll(kept)
	if err != nil {
		t.Fatal(err)
	}
	id := rows[0].ID
	counted := func(n int64) {
		t.Helper()
		harness.Eventually(t, harness.WaitTimeout, func() error {
			b, err := other.BackendInfo(id)
			if err == nil && b.Connections != n {
				err = fmt.Errorf("the other POP counts %d connections of %s, want %d", b.Connections, id, n)
			}
			return err
		})
	}
	counted(lasting)
	end := startConnecting(p, 4)
	first := p.PID
	for range 3 {
		p.Upgrade(t)
		kept = append(kept, p.ConnectToBackend(t, "")) // so that each process has one
	}
	if err := end(); err != nil {
		t.Error(err)
	}
	counted(lasting + 3)
	p.WaitForConnections(t, lasting+3) // older processes report theirs only a few times a second
	for _, v := range kept {
		if err := v.Echo("still there?"); err != nil {
			t.Fatal(err)
		}
	}
	if !harness.IsRunning(first) {
		t.Error("the first process has ended before its connections")
	}
	if st := p.Status(t); !st.Ready {
		t.Errorf("after three upgrades: not ready: %v", st.Reasons)
	}
	harness.CloseAll(kept)
	counted(0)
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if harness.IsRunning(first) {
			return errors.New("the first process runs on without a connection")
		}
		return nil
	})
}

func TestUpgradeWithEachRelayAndUser(t *testing.T) {
	needs.Declare(t, needs.Time)
	withEachRelayAndUser(t, func(t *testing.T, start popStarter) {
		p := start(harness.NoAffinity, harness.LongConnectTimeout)
		open := p.ConnectToBackend(t, "")
		end := startConnecting(p, 4)
		p.Upgrade(t)
		if err := end(); err != nil {
			t.Error(err)
		}
		open.CheckAlive(t)
	})
}

// useOwnBinary gives the POP its own copy of the binary. install replaces the copy
// by a shell script.
func useOwnBinary(t testing.TB, p *harness.POP) (install func(script string)) {
	t.Helper()
	put := func(body []byte) {
		t.Helper()
		harness.Overwrite(t, p.Program+".new", body)
		if err := os.Chmod(p.Program+".new", 0o755); err != nil {
			t.Fatal(err)
		}
		harness.Rename(t, p.Program+".new", p.Program)
	}
	p.Program = p.Dir + "/edgeproxy"
	body, err := os.ReadFile(harness.Binary)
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
	needs.Declare(t, needs.Time)
	p := harness.NewPOP(t, harness.NoAffinity, harness.LongConnectTimeout)
	install := useOwnBinary(t, p)
	p.Seed(t, harness.StartBackends(t, "sa")...)
	p.DropPrivileges(t)
	p.Start(t)
	one := p.ConnectToBackend(t, "")
	end := startConnecting(p, 2)
	refused := func(words ...string) {
		t.Helper()
		code, out, stderr := (&harness.POP{Dir: p.Dir, Env: p.Env}).Run(t, "pop", "upgrade", "--api", p.APIAddr())
		if code == 0 {
			t.Errorf("upgrade ended with 0: %s", out)
		}
		harness.ExpectWords(t, stderr, words...)
	}

	install("exit 3")
	refused("did not start")
	install("exec " + harness.Binary + ` "$@" --region ""`)
	refused("did not start", "--region")
	install(harness.Binary + ` "$@" --region ""; exec sleep 600`) // reports its failure, but does not exit
	refused("did not start", "--region")
	if st := p.Status(t); st.PID != p.PID || !st.Ready {
		t.Fatalf("process %d serves, ready %v; want %d", st.PID, st.Ready, p.PID)
	}
	if err := os.Chmod(p.Program, 0o644); err != nil {
		t.Fatal(err)
	}
	refused("permission denied", p.Program)

	// The new process tries its addresses and certificates before the old one gives anything up.
	if err := os.Chmod(p.Program, 0o755); err != nil {
		t.Fatal(err)
	}
	install("exec " + harness.Binary + ` "$@" --listen 192.0.2.1:1`)
	refused("did not start", "192.0.2.1:1")
	install("exec " + harness.Binary + ` "$@" --cert-dir no-such-directory`)
	refused("did not start", "no-such-directory")
	if st := p.Status(t); st.PID != p.PID || !st.Ready {
		t.Fatalf("process %d serves, ready %v; want %d", st.PID, st.Ready, p.PID)
	}

	// This process reads its settings and reports that it is ready. Only when
	// it takes over does it find that its database cannot be there.
	install("exec " + harness.Binary + ` "$@" --db /proc/no/such/routing.db`)
	refused("did not take over", "previous binary")
	p.FollowUpgrade(t)
	harness.Eventually(t, harness.WaitTimeout, p.CheckReady) // a process that is starting refuses the next upgrade
	p.ExpectLog(t, "rolling back")
	one.CheckAlive(t)

	install("exec " + harness.Binary + ` "$@"`)
	if err := syscall.Kill(p.PID, syscall.SIGUSR2); err != nil {
		t.Fatal(err)
	}
	was := p.PID
	harness.Eventually(t, harness.WaitTimeout, func() error {
		st, err := harness.GetJSON[api.Status](p, "status")
		if err == nil && st.PID == was {
			err = errors.New("the old process serves")
		}
		return err
	})
	p.FollowUpgrade(t)
	one.CheckAlive(t)
	if err := end(); err != nil {
		t.Error(err)
	}
}

// TestUpgradeMoves: if the settings have another listen address, the new
// process listens there and no longer at the old one. Open connections and the
// listeners of services go on.
func TestUpgradeMoves(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.NewPOP(t, harness.NoAffinity, harness.ServeAllApps)
	config := p.Dir + "/edgeproxy.yaml"
	p.Args = []string{"serve", "--config", config}
	p.Env = slices.DeleteFunc(p.Env, func(e string) bool { return strings.HasPrefix(e, "EDGEPROXY_LISTEN_ADDR=") })
	from, to := harness.FreeAddress(t), harness.FreeAddress(t)
	harness.Overwrite(t, config, []byte("listen_addr: "+from+"\n"))
	p.Seed(t, harness.StartBackends(t, "sa")...)
	p.Start(t)
	one := p.ConnectToBackend(t, "")
	svc := harness.FreeAddress(t)
	p.SQL(t, harness.InsertServiceSQL("myapp", map[string]string{"listen": svc}))
	harness.WaitForListener(t, svc)
	harness.Overwrite(t, config, []byte("listen_addr: "+to+"\n"))
	p.Upgrade(t)
	for range 16 { // the service may have several sockets, of which the kernel chooses one for each connection
		harness.ClientsOf(svc).ConnectToBackend(t, "").CheckAlive(t)
	}
	if p.Listen != to {
		t.Errorf("it listens on %s, want %s", p.Listen, to)
	}
	p.ConnectToBackend(t, "").CheckAlive(t)
	one.CheckAlive(t)
	harness.WaitForNoListener(t, from)
}

// TestUpgradeMovesAPI: an upgrade applies each change of api_addr, also between addresses that overlap.
func TestUpgradeMovesAPI(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.NewPOP(t, "EDGEPROXY_API_TOKEN="+harness.NewKey())
	config := p.Dir + "/edgeproxy.yaml"
	p.Args = []string{"serve", "--config", config}
	p.Env = slices.DeleteFunc(p.Env, func(e string) bool { return strings.HasPrefix(e, "EDGEPROXY_API_ADDR=") })
	configure := func(addr, more string) {
		harness.Overwrite(t, config, fmt.Appendf(nil, "api_addr: %q\n%s", addr, more))
	}
	upgrade := func(flags string, want int, words string) {
		t.Helper()
		if code, out, errs := p.Run(t, strings.Fields("pop upgrade"+flags)...); code != want || !strings.Contains(out+errs, words) {
			t.Errorf("pop upgrade%s exits with %d, want %d and %q: %s%s", flags, code, want, words, out, errs)
		}
	}
	move := func(to, flags string, code int, words string) {
		t.Helper()
		configure(to, "")
		upgrade(flags, code, words)
		p.API = harness.ReachableAddr(to)
		var st api.Status // the command has the token, unlike FollowUpgrade
		if err := json.Unmarshal([]byte(p.MustRun(t, "status", "--json", "--api", p.API)), &st); err != nil || st.PID == 0 {
			t.Fatalf("status names no process: %v", err)
		}
		process, _ := os.FindProcess(st.PID) // never fails on Unix
		t.Cleanup(func() { _ = process.Kill() })
	}
	ln := harness.ListenAt(t, "0.0.0.0")
	port := fmt.Sprint(":", harness.AddrOf(ln).Port())
	ln.Close()
	configure("127.0.0.1"+port, "")
	p.Start(t)

	move("0.0.0.0"+port, "", 0, "has taken over")
	harness.WaitForListener(t, "127.0.0.9"+port)
	configure("127.0.0.1"+port, "dns_addr: "+p.Listen) // fails after the API has its new socket
	upgrade("", 1, "not upgraded")
	harness.WaitForListener(t, "127.0.0.9"+port)
	move("127.0.0.1"+port, " --api 127.0.0.9"+port, 0, "has taken over")
	harness.WaitForNoListener(t, "127.0.0.9"+port)
	move(harness.FreeAddress(t), "", 0, "has taken over")
	move(harness.FreeAddress(t), " --db elsewhere.db --api "+p.APIAddr(), 1, "if api_addr has changed")
}

// TestUpgradeKeepsAffinity: after an upgrade a client still gets the same
// backend, although another one has less load.
func TestUpgradeKeepsAffinity(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartWithTwoBackends(t)
	v := p.ConnectToBackend(t, "200.160.2.3")
	backend := v.Backend
	v.Close()
	p.ConnectToBackend(t, "200.160.2.4")
	for range 3 { // load on it, so that the other one is better
		if got := p.ConnectToBackend(t, "200.160.2.3").Backend; got != backend {
			t.Fatalf("the client has %s, then %s", backend, got)
		}
	}
	p.Upgrade(t)
	if e := p.Explain(t, "200.160.2.3"); e.Chosen != backend || e.Reason != "affinity" {
		t.Errorf("after the upgrade: %s for %s, want %s for affinity", e.Chosen, e.Reason, backend)
	}
	if n := p.Status(t).Bindings; n != 2 {
		t.Errorf("%d bindings, want 2", n)
	}
}

// TestClientWaitsAfterAnUpgrade: the new process has never reached the backend, which is restarting.
func TestClientWaitsAfterAnUpgrade(t *testing.T) {
	needs.Declare(t, needs.Time)
	app := harness.NewStoppableBackend(t)
	p := harness.StartPOP(t, []harness.Row{harness.BackendRow("app", "sa", app.Addr)}, harness.NoHealthChecks, "EDGEPROXY_BACKEND_WAIT_SECS=60")
	app.Stop()
	p.Upgrade(t)
	client, err := net.Dial("tcp", p.Listen)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	p.ExpectLog(t, "cannot connect to backend")
	app.Restart(t)
	if err := client.SetReadDeadline(time.Now().Add(harness.WaitTimeout)); err != nil {
		t.Fatal(err)
	}
	if _, err := client.Read(make([]byte, 1)); err != nil {
		t.Errorf("the client is not served: %v", err)
	}
}

// TestUpgradeAndEnd: if a POP gets SIGTERM while its new process starts, both
// processes end.
func TestUpgradeAndEnd(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.NewPOP(t, "EDGEPROXY_LISTEN_ADDR="+harness.FreeAddress(t))
	install := useOwnBinary(t, p)
	p.Start(t)
	// The new process writes its id to the file there, and then waits for the
	// file proceed.
	there, proceed := p.Dir+"/there", p.Dir+"/proceed"
	install(fmt.Sprintf("echo $$ >%[1]s.new; mv %[1]s.new %[1]s\nuntil [ -e %[2]s ]; do sleep 0.01; done\nexec %[3]s \"$@\"", there, proceed, harness.Binary))
	p.Signal(t, syscall.SIGUSR2)
	var successor int
	harness.Eventually(t, harness.WaitTimeout, func() error {
		body, err := os.ReadFile(there)
		if err == nil {
			_, err = fmt.Sscan(string(body), &successor)
		}
		return err
	})
	process, _ := os.FindProcess(successor) // on Linux, its signals reach no later process with this id
	t.Cleanup(func() { _ = process.Kill() })
	p.Signal(t, syscall.SIGTERM)
	p.ExpectLog(t, "draining")
	harness.Overwrite(t, proceed, nil)
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if harness.IsRunning(successor) {
			return fmt.Errorf("process %d runs on", successor)
		}
		return nil
	})
	harness.Eventually(t, harness.WaitTimeout, p.CheckConnectRefused) // the POP logs "draining" a moment before it refuses connects
	if code := p.Wait(t, harness.WaitTimeout); code != 0 {
		t.Errorf("exit code %d, want 0", code)
	}
}
