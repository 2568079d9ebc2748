package services

import (
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// startService starts a POP with a service "svc" of these backends, and returns the address that the
// service listens on. columns are further columns of its row in services.
func startService(t *testing.T, columns map[string]string, rows []harness.Row, env ...string) (p *harness.POP, addr string) {
	t.Helper()
	addr = harness.FreeAddress(t)
	for i := range rows {
		rows[i] = rows[i].WithApp("svc")
	}
	p = harness.StartPOP(t, rows, append(env, harness.NoHealthChecks, harness.ServeAllApps, "EDGEPROXY_CONNECT_TIMEOUT_MS=600000")...)
	all := map[string]string{"listen": addr}
	maps.Copy(all, columns)
	p.SQL(t, harness.InsertServiceSQL("svc", all))
	waitUntilServed(t, true, harness.ClientsOf(addr))
	p.WaitForNoConnections(t)
	return p, addr
}

// TestServiceAffinity: a service's own affinity setting overrides the POP's for its clients.
func TestServiceAffinity(t *testing.T) {
	needs.Declare(t, needs.Time)
	for _, tt := range []struct {
		label, env string
		columns    map[string]string
		stays      bool
	}{
		{"off where the POP has it", "EDGEPROXY_BINDING_TTL_SECS=600", map[string]string{"affinity_ttl": "0"}, false},
		{"on where the POP has none", harness.NoAffinity, map[string]string{"affinity_ttl": "600"}, true},
		{"unsaid", "EDGEPROXY_BINDING_TTL_SECS=600", nil, true},
	} {
		t.Run(tt.label, func(t *testing.T) {
			_, addr := startService(t, tt.columns, []harness.Row{harness.StartBackend(t, "a", "sa").Row(), harness.StartBackend(t, "b", "sa").Row()}, tt.env)
			seen := map[string]bool{}
			for range 10 { // the connections stay open, so without affinity the POP would choose the other backend
				seen[harness.ClientsOf(addr).ConnectToBackend(t, "").Backend] = true
			}
			if (len(seen) == 1) != tt.stays {
				t.Errorf("one client got %v, want it to stay: %v", harness.SortedKeys(seen), tt.stays)
			}
		})
	}
}

// TestServiceTimeouts: a service can limit how long connecting to a backend takes, and how long
// a connection is idle.
func TestServiceTimeouts(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Time)
	harness.EachRelay(t, func(t *testing.T, relay string) {
		rows := []harness.Row{harness.BackendRow("mute", "sa", harness.BlackholeAddr(t)), harness.StartBackend(t, "far", "us").Row()}
		p, addr := startService(t, map[string]string{"connect_timeout_ms": "4000", "idle_timeout_secs": "5"}, rows, relay, harness.NoAffinity)
		began := time.Now()
		v := harness.ClientsOf(addr).ConnectToBackend(t, "")
		if took := time.Since(began); v.Backend != "far" || took < 3900*time.Millisecond {
			t.Errorf("%s after %s, want far after 4s", v.Backend, took)
		}
		expectWithin(t, 10*time.Second, began, "a connect timeout of 4 s")
		if err := harness.CheckClosed(v, harness.WaitTimeout); err != nil {
			t.Errorf("a silent connection: %v", err)
		}
		if took := time.Since(began); took < 8900*time.Millisecond { // both timeouts
			t.Errorf("it was closed after %s", took)
		}
		expectWithin(t, 15*time.Second, began, "the wait for both timeouts")
		p.WaitForEnded(t, "idle_timeout", 1)
		// Without a timeout of its own the service has the POP's: an hour.
		p.MustRun(t, "service", "set", "svc", "--idle-timeout", "0")
		v = harness.ClientsOf(addr).ConnectToBackend(t, "")
		<-time.After(7500 * time.Millisecond)
		v.CheckAlive(t)
	})
}

// TestServiceFull: connections above a service's limit are reset. Other connections are not
// affected, and each that ends makes room for a new one.
func TestServiceFull(t *testing.T) {
	needs.Declare(t, needs.Time)
	harness.EachRelay(t, func(t *testing.T, relay string) {
		p, addr := startService(t, map[string]string{"max_connections": "2"}, []harness.Row{harness.StartBackend(t, "a", "sa").Row()}, relay, harness.NoAffinity)
		svc := harness.ClientsOf(addr)
		one := svc.ConnectToBackend(t, "")
		svc.ConnectToBackend(t, "").CheckAlive(t)
		for range 3 {
			if v, err := svc.DialBackend(""); err == nil {
				v.Close()
				t.Error("a third connection was served")
			}
		}
		p.ConnectToBackend(t, "").CheckAlive(t) // at the default listener
		one.CheckAlive(t)
		p.WaitForEnded(t, "service_full", 3)
		one.Close()
		waitUntilServed(t, true, svc)
		p.SQL(t, "UPDATE services SET max_connections = 100 WHERE app = 'svc'")
		harness.Eventually(t, harness.WaitTimeout, func() error {
			visits, err := svc.OpenMany(50)
			harness.CloseAll(visits)
			return err
		})
	})
}

// TestUpgradeOfServices: a POP is upgraded while clients connect to services of all modes. No
// connection is refused, and open ones go on.
func TestUpgradeOfServices(t *testing.T) {
	needs.Declare(t, needs.Time)
	harness.EachRelay(t, func(t *testing.T, relay string) {
		ca := harness.NewCA(t)
		p, secured, _ := startTLSService(t, relay, harness.StartBackend(t, "plain", "sa").Row(), ca.Issue(t, "site.example", "*.site.example"), nil)
		plain := harness.FreeAddress(t)
		p.SQL(t, harness.InsertServiceSQL("other", map[string]string{"listen": plain})+
			harness.InsertServiceSQL("pass", map[string]string{"listen": secured, "mode": "tls-passthrough", "sni": "pass.example"})+
			harness.InsertSQL(harness.StartBackend(t, "other", "sa").Row().WithApp("other"), harness.BackendRow("pass", "sa", ca.StartTLSBackend(t, "pass", nil, "pass.example")).WithApp("pass")))
		calls := []func() error{
			func() error {
				v, err := harness.ClientsOf(plain).DialBackend("")
				if err == nil {
					err = v.Echo("hello")
					v.Close()
				}
				return err
			},
			func() error {
				_, err := harness.ReadGreeting(secured, ca.ClientConfig("site.example"), nil)
				return err
			},
			func() error {
				_, err := harness.ReadGreeting(secured, ca.ClientConfig("pass.example"), nil)
				return err
			},
		}
		for _, call := range calls {
			harness.Eventually(t, harness.WaitTimeout, call)
		}
		kept := harness.ClientsOf(plain).ConnectToBackend(t, "")
		keptSecure := connectGreeted(t, secured, ca.ClientConfig("site.example"))

		var all sync.WaitGroup
		var over atomic.Bool
		errs := make([]error, len(calls))
		for i, call := range calls {
			all.Go(func() {
				for n := 0; errs[i] == nil && !(over.Load() && n >= 10); n++ {
					errs[i] = call()
					<-time.After(harness.Poll)
				}
			})
		}
		for range 2 {
			p.Upgrade(t)
		}
		over.Store(true)
		all.Wait()
		for i, err := range errs {
			if err != nil {
				t.Errorf("kind %d: %v", i, err)
			}
		}
		kept.CheckAlive(t)
		if err := keptSecure.Echo("still there?"); err != nil {
			t.Errorf("a TLS connection that was open: %v", err)
		}
		if st := p.Status(t); !st.Ready || len(st.Faults) > 0 {
			t.Errorf("after the upgrades: %s %v", fmt.Sprint(st.Reasons), st.Faults)
		}
	})
}
