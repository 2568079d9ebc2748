package services

import (
	"fmt"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// waitUntilServed waits until the listeners serve clients, or until they refuse them.
func waitUntilServed(t *testing.T, want bool, listeners ...*harness.POP) {
	t.Helper()
	for _, p := range listeners {
		harness.Eventually(t, harness.ConvergeTimeout, func() error {
			v, err := p.DialBackend("")
			if err == nil {
				v.Close()
			}
			if (err == nil) != want {
				return fmt.Errorf("a client of %s: %v; want it served: %v", p.Listen, err, want)
			}
			return nil
		})
	}
}

// TestClosedApp: no listener serves an app that is private, or whose rows the POP cannot use, whichever apps the
// default listener is set to serve.
func TestClosedApp(t *testing.T) {
	needs.Declare(t, needs.Time)
	for _, app := range []string{"", "*", "db"} {
		t.Run("app="+app, func(t *testing.T) {
			needs.Declare(t)
			p := harness.StartPOP(t, []harness.Row{harness.StartBackend(t, "db-1", "sa").Row().WithApp("db")}, harness.NoHealthChecks,
				"EDGEPROXY_APP="+app, "EDGEPROXY_HEADER_TIMEOUT_MS=200")
			for _, c := range []struct{ closes, status string }{
				{"INSERT INTO services (app, listen) VALUES ('db', 'localhost:5432')", "no listener serves app db: the app's row in services is invalid"},
				{"INSERT INTO options VALUES ('services/db/restrict_from', '10.0.0.0/8')", `does not know the option "restrict_from"`},
				{"INSERT INTO options VALUES ('services/db/restrict_private', 'on')", "All is well"},
			} {
				waitUntilServed(t, true, p) // the client now has affinity to the backend
				p.SQL(t, c.closes)
				waitUntilServed(t, false, p)
				harness.ExpectOutput(t, p, "status", c.status)
				harness.ExpectOutput(t, p, "explain 8.8.8.8", "cannot be served", "no listener serves its app")
				if app != "" {
					harness.ExpectOutput(t, p, "service remove db", "warning: app db is now open at the default listener")
					continue
				}
				p.MustRun(t, "service", "remove", "db")
				waitUntilServed(t, false, p)
				p.SQL(t, "DELETE FROM default_apps")
			}
		})
	}
}

// TestPrivateApp: the option holds on all POPs and after a restart, and undo takes it back.
func TestPrivateApp(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 2, harness.NoHealthChecks)
	p := m.POPs[0]
	p.SQL(t, harness.InsertSQL(harness.StartBackend(t, "db-1", "sa").Row().WithApp("db")))
	waitUntilServed(t, true, m.POPs...)
	harness.ExpectOutput(t, p, "service set db --private", "there was no service db", "no listener serves app db: the app is private")
	waitUntilServed(t, false, m.POPs...)
	harness.ExpectOutput(t, p, "service list", " private")
	harness.ExpectOutput(t, p, "history --id db", "services added (--private on): db")

	other := m.POPs[1]
	other.Stop(t)
	other.Start(t)
	if v, err := other.DialBackend(""); err == nil {
		v.Close()
		t.Error("the app is served after a restart")
	}
	harness.ExpectOutput(t, p, "undo --yes "+p.LatestChange(t).Change, "warning: app db is now open")
	waitUntilServed(t, true, m.POPs...)
}

// TestCommandsSayWhereClientsConnect follows an operator who adds a second app.
func TestCommandsSayWhereClientsConnect(t *testing.T) {
	needs.Declare(t, needs.Time)
	b, addr := harness.StartBackend(t, "b", "sa"), harness.FreeAddress(t)
	p := harness.StartPOP(t, nil, harness.NoHealthChecks)
	add := "backend add --region sa --addr " + b.Addr.String()
	if warnings := harness.ExpectOutput(t, p, add+" shop-1 --app shop", "app shop is open only to a client on a POP's own machine that connects to the default listener", p.Listen); warnings != "" {
		t.Errorf("one app: %s", warnings)
	}
	harness.ExpectOutput(t, p, add+" cache-1 --app cache", "no listener of this POP serves app cache", "--default")
	harness.ExpectOutput(t, p, "explain 8.8.8.8", "it has neither --listen nor --default")
	harness.ExpectOutput(t, p, "service set cache --default", "warning: the default listener mixes the apps cache, shop", "edgeproxy service set cache --listen")
	harness.ExpectOutput(t, p, "status", "mixes the apps cache, shop")
	harness.ExpectOutput(t, p, "service set cache --listen "+addr, "connects to "+addr+" of any POP", "no longer reach app cache at the default listener")
	harness.ExpectOutput(t, p, "status", "All is well")
	harness.ExpectOutput(t, p, "service add Shop --json", `\"Shop\" and \"shop\" differ only by case`, `"reach": "no listener of this POP serves app Shop`)
	harness.ExpectOutput(t, p, "service list", " none ")
	harness.ExpectOutput(t, p, "service remove cache", "no listener serves app cache")
	harness.ExpectOutput(t, p, "export", "default_apps: [shop]")
}
