package clustertests

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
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
	t.Parallel()
	m := harness.NewMesh(t, 3)
	a, b, c := m.POPs[0], m.POPs[1], m.POPs[2]
	sa, us, eu := harness.StartBackend(t, "sa-1", "sa"), harness.StartBackend(t, "us-1", "us"), harness.StartBackend(t, "eu-1", "eu")

	atOnce(t,
		func() error { return a.Write(harness.InsertSQL(sa.Row())) },
		func() error {
			return b.Change("POST", "backends", fmt.Sprintf(`{"id":"us-1","app":"myapp","region":"us","addr":"%s"}`, us.Addr))
		},
		func() error {
			return c.RunCommand("backend", "add", "eu-1", "--app", "myapp", "--region", "eu", "--addr", eu.Addr.String(), "--weight", "2", "--soft", "50", "--hard", "100")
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
		harness.Eventually(t, harness.ConvergeTimeout, func() error {
			state := p.Backends(t)["us-1"].State
			if state != "draining" {
				return fmt.Errorf("us-1 is %s on %s", state, p.Node)
			}
			return nil
		})
	}
	for i, only := range []string{"eu-1", "sa-1", "us-1"} {
		began := time.Now()
		if err := m.POPs[i].Write("UPDATE backends SET healthy=(id='" + only + "'); UPDATE backend_options SET draining=0"); err != nil {
			t.Fatal(err)
		}
		for _, p := range m.POPs {
			harness.Eventually(t, harness.ConvergeTimeout, func() error { return p.CheckBackend("", only) })
			code, out, errs := p.Run(t, "explain", "--json", "200.160.2.3")
			var e route.Explanation
			if err := json.Unmarshal([]byte(out), &e); code != 0 || err != nil || e.Chosen != only || len(e.Candidates) != 3 {
				t.Errorf("explain on %s: %d %q %q %v", p.Node, code, out, errs, err)
			}
		}
		t.Logf("clients of all go to %s after %s", only, time.Since(began))
	}

	began := time.Now()
	if err := c.RunCommand("backend", "remove", "eu-1"); err != nil {
		t.Fatal(err)
	}
	harness.WaitForResult(t, "SELECT id FROM backends ORDER BY id", "sa-1\nus-1", m.POPs...)
	t.Logf("a row removed on one is gone on all after %s", time.Since(began))
	harness.WaitForResult(t, "SELECT count(*) FROM backend_options WHERE id='eu-1'", "0", m.POPs...)
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
}

// TestColumnsSurviveEachOther: if three POPs change different columns of a row
// at the same time, all changes are kept.
func TestColumnsSurviveEachOther(t *testing.T) {
	t.Parallel()
	const rows = 12
	m := harness.NewMesh(t, 3)
	a, b, c := m.POPs[0], m.POPs[1], m.POPs[2]
	var all []harness.Row
	for i := range rows {
		all = append(all, harness.BackendRow(fmt.Sprintf("b-%02d", i), "sa", harness.RefusingAddr(t)))
	}
	a.SQL(t, harness.InsertSQL(all...))
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	for i, r := range all {
		disable := func() error { return a.Write("UPDATE backends SET healthy=0 WHERE id='" + r.ID + "'") }
		if i%2 == 1 {
			disable = func() error { return a.RunCommand("backend", "disable", r.ID) }
		}
		atOnce(t, disable,
			func() error { return b.Change("PATCH", "backends/"+r.ID, `{"weight":7}`) },
			func() error {
				return c.Write("UPDATE backends SET soft_limit=9, hard_limit=20 WHERE id='" + r.ID + "'")
			})
	}
	took := harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	t.Logf("%d rows with three concurrent changes each: equal after %s", rows, took)
	harness.WaitForResult(t, "SELECT count(*), min(healthy), max(healthy), min(weight), max(weight), min(soft_limit), min(hard_limit) FROM backends",
		fmt.Sprintf("%d|0|0|7|7|9|20", rows), m.POPs...)
}

// TestDeleteAgainstUpdate: if one POP deletes a row and another one updates it,
// the result is the same on all POPs. The later write wins if they can tell
// which one it is.
func TestDeleteAgainstUpdate(t *testing.T) {
	t.Parallel()
	const rounds = 10
	m := harness.NewMesh(t, 3)
	a, b, c := m.POPs[0], m.POPs[1], m.POPs[2]
	fresh := func(n int) {
		var all []harness.Row
		for i := range n {
			all = append(all, harness.BackendRow(fmt.Sprintf("b-%02d", i), "sa", harness.RefusingAddr(t)))
		}
		a.SQL(t, "DELETE FROM backends; "+harness.InsertSQL(all...))
		harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
		harness.WaitForResult(t, "SELECT count(*) FROM backends", fmt.Sprint(n), m.POPs...)
	}
	fresh(rounds)
	for i := range rounds {
		id := fmt.Sprintf("b-%02d", i)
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
	t.Logf("of %d rows deleted and updated at once %q are left", rounds, c.SQL(t, "SELECT group_concat(id||'='||weight) FROM backends"))

	// The order is known if the writes are further apart than the clocks, even
	// if the daemon of one POP is stopped.
	fresh(2)
	harness.StopAll(t, c)
	c.SQL(t, "UPDATE backends SET weight=5 WHERE id='b-00'")
	<-time.After(clockMargin)
	a.SQL(t, "DELETE FROM backends")
	harness.WaitForResult(t, "SELECT count(*) FROM backends", "0", a, b)
	<-time.After(clockMargin)
	c.SQL(t, "UPDATE backends SET weight=6, app='back' WHERE id='b-01'")
	c.Start(t)
	harness.WaitForResult(t, "SELECT id, app, region, weight, soft_limit, healthy FROM backends", "b-01|back|sa|6|100|1", m.POPs...)
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
}

// clockMargin is longer than the difference that POPs assume between their
// clocks just after the start. If writes on two POPs are closer together,
// either can count as the later one.
const clockMargin = 3 * time.Second

// TestEditsWithTheDaemonDown: a POP finds edits of its database at the next
// start, and they count from the time at which they were made.
func TestEditsWithTheDaemonDown(t *testing.T) {
	t.Parallel()
	m := harness.NewMesh(t, 3)
	a, c := m.POPs[0], m.POPs[2]
	for _, id := range []string{"older", "newer", "gone"} {
		a.SQL(t, harness.InsertSQL(harness.BackendRow(id, "sa", harness.RefusingAddr(t))))
	}
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	harness.StopAll(t, c)
	c.SQL(t, harness.InsertSQL(harness.BackendRow("new", "sa", harness.RefusingAddr(t)))+`
		UPDATE backends SET weight=10 WHERE id='older'; DELETE FROM backends WHERE id='gone'`)
	<-time.After(clockMargin)
	a.SQL(t, "UPDATE backends SET weight=20 WHERE id IN ('older', 'newer')")
	<-time.After(clockMargin)
	c.SQL(t, "UPDATE backends SET weight=30 WHERE id='newer'")
	if err := c.RunCommand("backend", "add", "by-command", "--region", "us", "--addr", harness.RefusingAddr(t).String(), "--db", c.DB); err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	c.Start(t)
	harness.WaitForResult(t, "SELECT id, weight FROM backends ORDER BY id", "by-command|1\nnew|1\nnewer|30\nolder|20", m.POPs...)
	t.Logf("edits with the daemon down are everywhere %s after its start", time.Since(began))
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
}

// writer inserts rows until its context ends, and records which were acknowledged.
type writer struct {
	prefix string
	write  func(id string, weight int) error

	attempts, refused int
	acked             map[string]int // weight by id
	lastErr           error          // the error of the latest refused write
}

// run inserts one row after the other, at most one per 40 ms, or per 10 ms in a
// thorough run. It calls told after each acknowledged row.
func (w *writer) run(ctx context.Context, told func()) {
	w.acked = map[string]int{}
	pace := time.NewTicker(time.Duration(harness.Rounds(40, 10)) * time.Millisecond)
	defer pace.Stop()
	for ctx.Err() == nil {
		w.attempts++
		id, weight := fmt.Sprintf("%s-%04d", w.prefix, w.attempts), 1+w.attempts%90
		if err := w.write(id, weight); err != nil {
			w.refused, w.lastErr = w.refused+1, err
		} else {
			w.acked[id] = weight
			told()
		}
		select {
		case <-ctx.Done():
		case <-pace.C:
		}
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

// missingRows returns the ids of the acknowledged rows that a POP does not have.
func (w *writer) missingRows(t testing.TB, p *harness.POP) (missing []string) {
	t.Helper()
	have := map[string]bool{}
	for _, line := range harness.SortedLines(p.SQL(t, "SELECT id, weight FROM backends WHERE app='w'")) {
		have[line] = true
	}
	for _, id := range harness.SortedKeys(w.acked) {
		if !have[fmt.Sprintf("%s|%d", id, w.acked[id])] {
			missing = append(missing, id)
		}
	}
	return missing
}
