package sites

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

const insertBackend = "INSERT INTO backends (id, app, region, wg_ip, port, healthy) VALUES ('ID', 'db', 'eu', '127.0.0.1', 9, 0);"

// writeAndRecord executes statements at a POP, and waits until they have their timestamps.
func writeAndRecord(t *testing.T, p *harness.POP, statements string) {
	t.Helper()
	p.SQL(t, statements)
	waitForHistory(t, p)
}

// TestRemovalsBesideTheLastRelease: a removal at either POP wins over an update at the other. The rows can be added again.
func TestRemovalsBesideTheLastRelease(t *testing.T) {
	needs.Declare(t, needs.Time)
	s := planCuttableSite(t, 2)
	today, old := s.near, s.far
	old.Program, s.NoBarrier = harness.BuildLastRelease(t), true
	s.Start(t)
	const rows = "SELECT id, weight FROM backends UNION ALL SELECT app, soft_limit FROM services ORDER BY 1"
	insert := func(ids ...string) (statements string) {
		for _, id := range ids {
			statements += strings.Replace(insertBackend, "ID", id, 1)
		}
		return statements + "INSERT INTO services (app) VALUES ('db');"
	}
	writeAndRecord(t, today, insert("by-api", "by-sql", "removed", "removed-by-old"))
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, s.POPs...)

	s.cutOffFar(true)
	old.SQL(t, "DELETE FROM backends WHERE id = 'removed-by-old'")
	waitUntilLaterThan(t, old, s.POPs)
	today.SQL(t, "DELETE FROM backends WHERE id <> 'removed-by-old'; DELETE FROM services; UPDATE backends SET weight = 2")
	waitUntilLaterThan(t, today, s.POPs)
	writeAndRecord(t, old, "UPDATE backends SET weight = 3; UPDATE services SET soft_limit = 3")
	s.cutOffFar(false)
	harness.WaitForResult(t, rows, "", s.POPs...)
	harness.WaitForWarning(t, today, true, "service db was removed at "+today.Node, old.Node+" is lost")

	writeAndRecord(t, old, insert("by-sql"))
	if a := old.MustRequest(t, "POST", "/api/v1/backends", `{"id":"by-api","app":"db","region":"eu","addr":"127.0.0.1:9"}`); a.Code != 201 {
		t.Fatalf("%d %s", a.Code, a.Body)
	}
	waitForHistory(t, old)
	writeAndRecord(t, old, "UPDATE backends SET weight = 4; UPDATE services SET soft_limit = 4")
	harness.WaitForResult(t, rows, "by-api|4\nby-sql|4\ndb|4", s.POPs...)
}

func TestStatusNamesConcurrentChanges(t *testing.T) {
	needs.Declare(t, needs.Time)
	s := startCuttableSite(t, 2)
	for _, command := range []string{"service add wiki --private", "route set web / --allow 192.0.2.1", "client deny all --app web"} {
		harness.MustRunAt(t, s.near, "%s --wait 30s", command)
	}
	s.cutOffFar(true)
	s.near.MustRun(t, "service", "remove", "wiki")
	s.near.MustRun(t, "route", "remove", "web", "/", "--force")
	s.far.MustRun(t, "service", "set", "wiki", "--hard", "5")
	s.far.MustRun(t, "client", "forget", "all", "--app", "web", "--force")
	s.cutOffFar(false)
	for _, p := range s.POPs {
		harness.WaitForWarning(t, p, true, "service wiki was removed at "+s.near.Node)
		harness.WaitForWarning(t, p, true, "the access to web was changed at two POPs")
		for _, w := range p.Status(t).Warnings {
			// The listener on loopback still keeps strangers out.
			if (w.Help == "update-lost" || w.Help == "access-changed-twice") && w.Severity != api.Advice {
				t.Errorf("%+v would alert somebody", w)
			}
		}
	}
	s.far.ExpectLog(t, "warning begins", "update-lost")
	s.far.ExpectLog(t, "warning begins", "access-changed-twice")

	harness.MustRunAt(t, s.near, "route set web / --allow 192.0.2.1 --wait 30s")
	harness.WaitForWarning(t, s.near, false, "the access to web")
	harness.WaitForWarning(t, s.near, true, "service wiki was removed")
}

// TestOneGuardReplacesAnother: one transaction swaps a client rule for a route's allow, or back, while strangers come.
func TestOneGuardReplacesAnother(t *testing.T) {
	needs.Declare(t, needs.CPU)
	p := startCuttableSite(t, 1).near
	addr := harness.FreeAddress(t)
	harness.MustRunAt(t, p, "service set web --listen %s", addr)
	harness.MustRunAt(t, p, "route set web / --allow 192.0.2.1")
	// Many services make the listeners slow to follow.
	p.SQL(t, "WITH n(i) AS (SELECT 1 UNION ALL SELECT i+1 FROM n WHERE i < 2000) INSERT INTO services (app) SELECT 'idle-' || i FROM n")
	harness.MustRunAt(t, p, "client deny all --app web")
	p.SQL(t, "CREATE TABLE rule AS SELECT * FROM client_rules; CREATE TABLE route AS SELECT * FROM options WHERE id LIKE '%routes'")

	var strangers sync.WaitGroup
	var served atomic.Int64
	ctx, stop := context.WithCancel(t.Context())
	defer strangers.Wait()
	defer stop()
	for i := range 4 {
		v := harness.NewVisitor(t, addr, false)
		v.Transport.DisableKeepAlives = i > 0
		strangers.Go(func() {
			for ctx.Err() == nil {
				if v.Check("http://localhost/page", "", "200 OK") == nil {
					served.Add(1)
				}
			}
		})
	}
	for range 15 {
		for _, swap := range []string{"INSERT OR IGNORE INTO client_rules SELECT * FROM rule; DELETE FROM options WHERE id LIKE '%routes'",
			"INSERT INTO options SELECT * FROM route; DELETE FROM client_rules"} {
			writeAndRecord(t, p, "BEGIN IMMEDIATE; "+swap+"; COMMIT")
		}
	}
	if n := served.Load(); n > 0 {
		t.Errorf("%d strangers were served", n)
	}
	harness.MustRunAt(t, p, "route remove web /")
	p.WaitFor(t, func() error { return harness.NewVisitor(t, addr, false).Check("http://localhost/page", "", "200 OK") })
}
