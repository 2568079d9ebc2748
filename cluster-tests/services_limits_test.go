package clustertests

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// serveAllApps makes the default listener serve all apps, also those with a listener of their own.
const serveAllApps = "EDGEPROXY_APP=*"

// startService starts a POP with a service "svc" of these backends, and returns the address that the
// service listens on. columns are further columns of its row in services.
func startService(t *testing.T, columns map[string]string, rows []harness.Row, env ...string) (p *harness.POP, addr string) {
	t.Helper()
	addr = harness.FreeAddress(t)
	for i := range rows {
		rows[i] = rows[i].WithApp("svc")
	}
	p = harness.StartPOP(t, rows, append(env, harness.NoHealthChecks, serveAllApps)...)
	all := map[string]string{"listen": addr}
	for k, v := range columns {
		all[k] = v
	}
	p.SQL(t, harness.InsertServiceSQL("svc", all))
	harness.Eventually(t, harness.WaitTimeout, func() error {
		v, err := harness.ClientsOf(addr).DialBackend("")
		if err == nil {
			v.Close()
		}
		return err
	})
	p.WaitForNoConnections(t)
	return p, addr
}

// TestServiceAffinity: a service's own affinity setting overrides the POP's for its clients.
func TestServiceAffinity(t *testing.T) {
	t.Parallel()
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
			t.Parallel()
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
	t.Parallel()
	harness.EachRelay(t, func(t *testing.T, relay string) {
		rows := []harness.Row{harness.BackendRow("mute", "sa", harness.BlackholeAddr(t)), harness.StartBackend(t, "far", "us").Row()}
		p, addr := startService(t, map[string]string{"connect_timeout_ms": "200", "idle_timeout_secs": "1"}, rows, relay, harness.NoAffinity, "EDGEPROXY_CONNECT_TIMEOUT_MS=60000")
		began := time.Now()
		v := harness.ClientsOf(addr).ConnectToBackend(t, "")
		if took := time.Since(began); v.Backend != "far" || took < 150*time.Millisecond || took > 10*time.Second {
			t.Errorf("%s after %s, want far after 200ms", v.Backend, took)
		}
		if err := harness.CheckClosed(v, 10*time.Second); err != nil {
			t.Errorf("a silent connection: %v", err)
		}
		if took := time.Since(began); took < time.Second { // the connection was not idle before began
			t.Errorf("it was closed after %s", took)
		}
		p.WaitForEnded(t, "idle_timeout", 1)
		// Without a timeout of its own the service has the POP's: an hour.
		if code, out, errs := p.Run(t, "service", "set", "svc", "--idle-timeout-secs", "0"); code != 0 {
			t.Fatalf("%d %s%s", code, out, errs)
		}
		v = harness.ClientsOf(addr).ConnectToBackend(t, "")
		<-time.After(1500 * time.Millisecond)
		v.CheckAlive(t)
	})
}

// TestServiceFull: connections above a service's limit are reset. Other connections are not
// affected, and each that ends makes room for a new one.
func TestServiceFull(t *testing.T) {
	t.Parallel()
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
		harness.Eventually(t, harness.WaitTimeout, func() error {
			v, err := svc.DialBackend("")
			if err == nil {
				v.Close()
			}
			return err
		})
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
	t.Parallel()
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
		keptSecure, err := harness.DialTLS(secured, ca.ClientConfig("site.example"), nil)
		if err != nil {
			t.Fatal(err)
		}
		defer keptSecure.Close()
		if _, err := keptSecure.R.ReadString('\n'); err != nil {
			t.Fatal(err)
		}

		var all sync.WaitGroup
		var over atomic.Bool
		errs := make([]error, len(calls))
		for i, call := range calls {
			all.Go(func() {
				for n := 0; errs[i] == nil && !(over.Load() && n >= 10); n++ {
					errs[i] = call()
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
