package replication

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// atOnce calls all functions at the same time. The test ends if one returns an error.
func atOnce(t testing.TB, do ...func() error) {
	t.Helper()
	var all sync.WaitGroup
	start, errs := make(chan struct{}), make([]error, len(do))
	for i, f := range do {
		all.Go(func() {
			<-start
			errs[i] = f()
		})
	}
	close(start)
	all.Wait()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// TestWritesReachEveryPOP: rows written on three POPs by sqlite3, by API and by
// the command line reach all POPs, and all choose backends by them.
func TestWritesReachEveryPOP(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 3)
	a, b, c := m.POPs[0], m.POPs[1], m.POPs[2]
	sa, us, eu := harness.StartBackend(t, "sa-1", "sa"), harness.StartBackend(t, "us-1", "us"), harness.StartBackend(t, "eu-1", "eu")

	atOnce(t,
		func() error { return a.Write(harness.InsertSQL(sa.Row())) },
		func() error {
			return b.Change("POST", "backends", fmt.Sprintf(`{"id":"us-1","app":"myapp","region":"us","addr":"%s"}`, us.Addr))
		},
		func() error {
			return c.RunCommand("backend", "add", "eu-1", "--app", "myapp", "--region", "eu", "--addr", eu.Addr.String(),
				"--weight", "2", "--soft", "50", "--hard", "100")
		})
	t.Logf("three rows are on three POPs after %s", harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...))
	harness.WaitForResult(t, "SELECT id FROM backends ORDER BY id", "eu-1\nsa-1\nus-1", m.POPs...)

	atOnce(t,
		func() error { return b.Write("UPDATE backends SET weight=3, soft_limit=7 WHERE id='sa-1'") },
		func() error { return c.Change("PATCH", "backends/us-1", `{"weight":4,"draining":true,"country":"US"}`) },
		func() error { return a.RunCommand("backend", "set", "eu-1", "--weight", "5") })
	t.Logf("three changes: after %s", harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...))
	harness.WaitForResult(t, "SELECT id, weight, soft_limit FROM backends ORDER BY id", "eu-1|5|50\nsa-1|3|7\nus-1|4|100", m.POPs...)
	harness.WaitForResult(t, "SELECT id, draining FROM backend_options WHERE draining", "us-1|1", m.POPs...)

	// The rows decide which backend clients get, in explain and in fact.
	for _, p := range m.POPs {
		p.WaitFor(t, func() error { return p.CheckState("us-1", "draining") })
	}
	for i, only := range []string{"eu-1", "sa-1", "us-1"} {
		m.POPs[i].SQL(t, "UPDATE backends SET healthy=(id='"+only+"'); UPDATE backend_options SET draining=0")
		for _, p := range m.POPs {
			harness.Eventually(t, harness.WaitTimeout, func() error {
				for id, backend := range p.Backends(t) { // a client in eu gets eu-1 before the change, too
					if backend.Healthy != (id == only) {
						return fmt.Errorf("%s has %s with healthy=%v", p.Node, id, backend.Healthy)
					}
				}
				return p.CheckBackend("", only)
			})
			code, out, errs := p.Run(t, "explain", "--json", "200.160.2.3")
			var e route.Explanation
			if err := json.Unmarshal([]byte(out), &e); code != 0 || err != nil || e.Chosen != only || len(e.Candidates) != 3 {
				t.Errorf("explain on %s: %d %q %q %v", p.Node, code, out, errs, err)
			}
		}
	}

	c.MustRun(t, "backend", "remove", "eu-1")
	harness.WaitForResult(t, "SELECT id FROM backends ORDER BY id", "sa-1\nus-1", m.POPs...)
	harness.WaitForResult(t, "SELECT count(*) FROM backend_options WHERE id='eu-1'", "0", m.POPs...)
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
}

// TestColumnsSurviveEachOther: if three POPs change different columns of a row
// at the same time, all changes are kept.
func TestColumnsSurviveEachOther(t *testing.T) {
	needs.Declare(t, needs.Landing)
	const rows = 12
	m := harness.NewMesh(t, 3)
	a, b, c := m.POPs[0], m.POPs[1], m.POPs[2]
	ids := numbered("b", rows)
	m.AddRows(t, a, ids...)
	for i, id := range ids {
		disable := func() error { return a.Write("UPDATE backends SET healthy=0 WHERE id='" + id + "'") }
		if i%2 == 1 {
			disable = func() error { return a.RunCommand("backend", "disable", id) }
		}
		atOnce(t, disable,
			func() error { return b.Change("PATCH", "backends/"+id, `{"weight":7}`) },
			func() error {
				return c.Write("UPDATE backends SET soft_limit=9, hard_limit=20 WHERE id='" + id + "'")
			})
	}
	took := harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	t.Logf("%d rows with three concurrent changes each: equal after %s", rows, took)
	harness.WaitForResult(t, "SELECT count(*), min(healthy), max(healthy), min(weight), max(weight), min(soft_limit), min(hard_limit) FROM backends",
		fmt.Sprintf("%d|0|0|7|7|9|20", rows), m.POPs...)
}

// TestDeleteAgainstUpdate: if one POP deletes a row and another one updates it,
// the result is the same on all POPs.
func TestDeleteAgainstUpdate(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 3)
	a, b, c := m.POPs[0], m.POPs[1], m.POPs[2]
	ids := numbered("b", 10)
	m.AddRows(t, a, ids...)
	for i, id := range ids {
		remove := func() error { return a.Write("DELETE FROM backends WHERE id='" + id + "'") }
		update := func() error { return b.Write("UPDATE backends SET weight=5, app='updated' WHERE id='" + id + "'") }
		if i%2 == 1 {
			remove = func() error { return a.Change("DELETE", "backends/"+id, "") }
			update = func() error { // 404 if the row is deleted already
				a, err := b.Request("PATCH", "/api/v1/backends/"+id, `{"weight":5}`)
				if err == nil && a.Code != 200 && a.Code != 404 {
					err = fmt.Errorf("PATCH: %+v", a)
				}
				return err
			}
		}
		atOnce(t, remove, update)
	}
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	t.Logf("of %d rows deleted and updated at once %q are left", len(ids), c.SQL(t, "SELECT group_concat(id||'='||weight) FROM backends"))
}

// clockMargin is longer than the difference that POPs assume between their
// clocks just after the start. If writes on two POPs are closer together,
// either can count as the later one.
const clockMargin = 3 * time.Second

// TestEditsWithTheDaemonDown: a POP finds edits of its database at the next
// start, and they count from the time at which they were made. A delete wins over an update, and a later insert over the delete.
func TestEditsWithTheDaemonDown(t *testing.T) {
	needs.Declare(t, needs.Landing, needs.Time)
	m := harness.NewMesh(t, 3)
	a, c := m.POPs[0], m.POPs[2]
	m.AddRows(t, a, "older", "newer", "gone", "deleted-last", "updated-last", "replaced-last")
	harness.StopAll(t, c)
	c.SQL(t, harness.InsertSQL(harness.BackendRow("new", "sa", harness.RefusingAddr(t)))+`
		UPDATE backends SET weight=10 WHERE id IN ('older', 'deleted-last'); DELETE FROM backends WHERE id='gone'`)
	<-time.After(clockMargin)
	a.SQL(t, "UPDATE backends SET weight=20 WHERE id IN ('older', 'newer'); DELETE FROM backends WHERE id LIKE '%-last'")
	harness.WaitForResult(t, "SELECT count(*) FROM backends WHERE id LIKE '%-last'", "0", m.POPs[:2]...)
	<-time.After(clockMargin)
	c.SQL(t, "UPDATE backends SET weight=30 WHERE id='newer'; UPDATE backends SET weight=6, app='back' WHERE id IN ('updated-last', 'replaced-last');"+
		"REPLACE INTO backends SELECT * FROM backends WHERE id='replaced-last'")
	c.MustRun(t, "backend", "add", "by-command", "--region", "us", "--addr", harness.RefusingAddr(t).String(), "--db", c.DB)
	c.Start(t)
	harness.WaitForResult(t, "SELECT id, weight FROM backends ORDER BY id", "by-command|1\nnew|1\nnewer|30\nolder|20\nreplaced-last|6", m.POPs...)
	harness.WaitForResult(t, "SELECT app, region, soft_limit, healthy FROM backends WHERE id='replaced-last'", "back|sa|100|1", m.POPs...)
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
}

// fastWrites is the interval of writes that must coincide with another event.
func fastWrites() time.Duration { return time.Duration(harness.Rounds(40, 10)) * time.Millisecond }

// writer inserts rows, and records which were acknowledged.
type writer struct {
	prefix string
	write  func(id string, weight int) error

	ackCount atomic.Int64 // the only result that is safe to read while the writer runs
	acked    []string     // as "id|weight"
	refusals []error
}

// startWriters lets each writer insert at most one row per interval, until stop is called or the test ends.
func startWriters(t *testing.T, interval time.Duration, writers ...*writer) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var all sync.WaitGroup
	for _, w := range writers {
		all.Go(func() { w.run(ctx, interval) })
	}
	t.Cleanup(all.Wait)
	return func() { cancel(); all.Wait() }
}

func (w *writer) run(ctx context.Context, interval time.Duration) {
	for n := 1; ctx.Err() == nil; n++ {
		next := time.Now().Add(interval)
		id, weight := fmt.Sprintf("%s-%04d", w.prefix, n), 1+n%90
		if err := w.write(id, weight); err != nil {
			w.refusals = append(w.refusals, err)
		} else {
			w.acked = append(w.acked, fmt.Sprintf("%s|%d", id, weight))
			w.ackCount.Add(1)
		}
		harness.WaitUntil(ctx, next)
	}
}

// bySQL and byAPI return functions that insert a backend with this address on a POP, also after its restart.
func bySQL(p *harness.POP, addr netip.AddrPort) func(string, int) error {
	return func(id string, weight int) error {
		return p.Write(harness.InsertSQL(harness.Row{ID: id, App: "w", Region: "sa", Addr: addr, Healthy: 1, Weight: weight, Soft: 10}))
	}
}

func byAPI(p *harness.POP, addr netip.AddrPort) func(string, int) error {
	return func(id string, weight int) error {
		return p.Change("POST", "backends", fmt.Sprintf(`{"id":"%s","app":"w","region":"sa","addr":"%s","weight":%d,"soft_limit":10}`, id, addr, weight))
	}
}

// checkNoLoss waits until the POPs are equal, and checks that each has all acknowledged rows of the stopped writers.
func checkNoLoss(t *testing.T, m *harness.Mesh, writers ...*writer) {
	t.Helper()
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	for _, w := range writers {
		t.Logf("%s: %d rows acknowledged, %d refused or cut short", w.prefix, len(w.acked), len(w.refusals))
		for _, p := range m.POPs {
			if lost := missingLines(strings.Join(w.acked, "\n"), p.SQL(t, "SELECT id, weight FROM backends WHERE app='w'")); len(lost) > 0 {
				t.Errorf("%s lacks %d acknowledged rows: %.200q", p.Node, len(lost), lost)
			}
		}
	}
}
