package process

import (
	"errors"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestDefaultListener: the default listener serves only apps without a listener of their
// own. If it refuses a client for that, the log names the app and the remedy.
func TestDefaultListener(t *testing.T) {
	needs.Declare(t, needs.Time)
	db, web := harness.StartBackend(t, "db-1", "sa").Row().WithApp("db"), harness.StartBackend(t, "web-1", "sa").Row().WithApp("web")
	p := harness.StartPOP(t, []harness.Row{db, web}, harness.NoAffinity, harness.NoHealthChecks)
	addr := harness.FreeAddress(t)
	p.SQL(t, harness.InsertServiceSQL("db", map[string]string{"listen": addr}))
	harness.WaitForListener(t, addr)
	if v := harness.ClientsOf(addr).ConnectToBackend(t, ""); v.Backend != "db-1" {
		t.Errorf("the database's own listener leads to %s", v.Backend)
	}
	for range 10 {
		if v := p.ConnectToBackend(t, ""); v.Backend != "web-1" {
			t.Fatalf("the default listener leads to %s", v.Backend)
		}
	}
	if _, out, _ := p.Run(t, "explain", "8.8.8.8"); !strings.Contains(out, "own listener") {
		t.Errorf("explain does not say why db-1 is left out: %s", out)
	}
	p.SQL(t, "UPDATE backends SET healthy=0 WHERE id='web-1'")
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if v, err := p.DialBackend(""); err == nil {
			v.Close()
			return errors.New("a client was served")
		}
		return nil
	})
	p.ExpectLog(t, "only apps without a listener of their own", `"app":"db"`, "--app '*'")
}

// TestDefaultListenerWithOnlyClosedApps: an agent prints no note, so the log names the app and the remedy.
func TestDefaultListenerWithOnlyClosedApps(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartPOP(t, nil, harness.NoHealthChecks)
	p.MustRun(t, "service", "add", "db", "--private")
	p.MustRun(t, "backend", "add", "web-1", "--app", "web", "--addr", harness.FreeAddress(t))
	if v, err := p.DialBackend(""); err == nil {
		v.Close()
		t.Error("a client was served")
	}
	p.ExpectLog(t, "service set APP --default", `"app":"web"`)
}

// TestNoDefaultListener: with --listen off, services still have their own listeners, also
// after an upgrade.
func TestNoDefaultListener(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartPOP(t, []harness.Row{harness.StartBackend(t, "db-1", "sa").Row().WithApp("db")}, "EDGEPROXY_LISTEN_ADDR=off", harness.NoHealthChecks)
	addr := harness.FreeAddress(t)
	p.SQL(t, harness.InsertServiceSQL("db", map[string]string{"listen": addr}))
	harness.WaitForListener(t, addr)
	v := harness.ClientsOf(addr).ConnectToBackend(t, "")
	if p.Listen != "" {
		t.Errorf("it listens at %s", p.Listen)
	}
	p.Upgrade(t)
	harness.ClientsOf(addr).ConnectToBackend(t, "").CheckAlive(t)
	v.CheckAlive(t)
}
