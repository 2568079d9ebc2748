package storage

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// noPeriodicReload turns off the periodic reread of the database for the time of a test: the POP has
// to notice changes itself.
const noPeriodicReload = "EDGEPROXY_DB_RELOAD_SECS=3600"

// TestHotReload: new connections follow a change by sqlite3 within two seconds.
func TestHotReload(t *testing.T) {
	needs.Declare(t, needs.Time, needs.Stopwatch)
	rows := []harness.Row{harness.StartBackend(t, "a", "sa").Row(), harness.StartBackend(t, "b", "sa").Row()}
	p := harness.StartPOP(t, rows, harness.NoAffinity, noPeriodicReload)
	var times []time.Duration
	for next := "a"; len(times) < 20; next = harness.OtherBackend(next) {
		p.SQL(t, fmt.Sprintf("UPDATE backends SET healthy = (id = '%s')", next))
		changed := time.Now()
		p.WaitFor(t, func() error { return p.CheckBackend("", next) })
		times = append(times, time.Since(changed))
	}
	if harness.Median(times) > harness.TimeLimit(t, 2*time.Second) {
		t.Errorf("changes took effect after %v", times)
	}
}

// TestEveryStatementCounts: the POP follows INSERT, UPDATE, REPLACE, DELETE, a transaction and a changed key.
func TestEveryStatementCounts(t *testing.T) {
	needs.Declare(t, needs.Time)
	a, b := harness.StartBackend(t, "a", "sa").Row(), harness.StartBackend(t, "b", "sa").Row()
	p := harness.StartPOP(t, nil, harness.NoAffinity, noPeriodicReload)
	for _, step := range []struct{ sql, want string }{
		{harness.InsertSQL(a), "a"},
		{harness.InsertSQL(b) + "DELETE FROM backends WHERE id='a'", "b"},
		{"BEGIN;" + harness.InsertSQL(a) + "UPDATE backends SET healthy=0 WHERE id='b'; COMMIT", "a"},
		{"REPLACE INTO backends VALUES " + b.SQLValues() + "; DELETE FROM backends WHERE id='a'", "b"},
		{"UPDATE backends SET app='other'", "b"},
	} {
		p.SQL(t, step.sql)
		harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckBackend("", step.want) })
	}
	p.SQL(t, "UPDATE backends SET id='renamed'")
	waitForWeight(t, p, "renamed", 1)
	if len(p.Backends(t)) != 1 {
		t.Errorf("backends %v, want the renamed one alone", p.Backends(t))
	}
	p.SQL(t, "DELETE FROM backends")
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if v, err := p.DialBackend(""); err == nil {
			v.Close()
			return errors.New("still served")
		}
		return nil
	})
	if err := p.CheckReady(); err != nil {
		t.Errorf("a POP without backends: %v", err)
	}
}

// TestNothingIsReadWhileNothingChanges: the POP reads the database once for each change,
// however it is made, and not again when a checkpoint copies the WAL into the file. Otherwise
// only the periodic reread reads it.
func TestNothingIsReadWhileNothingChanges(t *testing.T) {
	needs.Declare(t, needs.Time)
	rows := harness.StartBackends(t, "sa")
	reads := func(p *harness.POP) float64 { return p.Metric(t, "edgeproxy_database_reads_total") }
	p := harness.StartPOP(t, rows, noPeriodicReload)
	p.WaitForCheckpoint(t)
	before := reads(p)
	for i := range 3 {
		p.SQL(t, fmt.Sprintf("UPDATE backends SET weight=%d", 10+i))
		waitForWeight(t, p, "sa-1", 10+i)
	}
	p.MustRequest(t, "PATCH", "/api/v1/backends/sa-1", `{"weight":20}`)
	p.SQL(t, "SELECT * FROM backends") // changes nothing
	p.WaitForCheckpoint(t)
	if n := reads(p) - before; n < 4 || n > 5 { // the API's own change may be read by the watcher as well
		t.Errorf("4 changes were %g reads, want 4 or 5", n)
	}

	p = harness.StartPOP(t, rows, "EDGEPROXY_DB_RELOAD_SECS=0.5")
	p.WaitForCheckpoint(t)
	began := time.Now() // before the counter is read, because a reread can come between
	waitForReads(t, p, 4)
	// Four reads take three intervals, and a late read may have shortened the first.
	if took := time.Since(began); took < time.Second {
		t.Errorf("4 reads in %s, although nothing changed and the safety net reads every 500 ms", took)
	}
}

// waitForReads waits until the POP has read its tables n more times.
func waitForReads(t *testing.T, p *harness.POP, n float64) {
	t.Helper()
	before := p.Metric(t, "edgeproxy_database_reads_total")
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if got := p.Metric(t, "edgeproxy_database_reads_total") - before; got < n {
			return fmt.Errorf("%g reads, want %g", got, n)
		}
		return nil
	})
}

// TestAPIAndSQLSeeEachOther: SQL sees a change through the API at once, and the API sees a
// change by SQL soon.
func TestAPIAndSQLSeeEachOther(t *testing.T) {
	needs.Declare(t)
	a := harness.StartBackend(t, "a", "sa")
	p := harness.StartPOP(t, nil, noPeriodicReload)
	if r := p.MustRequest(t, "POST", "/api/v1/backends", fmt.Sprintf(`{"id":"a","region":"sa","addr":%q,"weight":3}`, a.Addr)); r.Code != 201 {
		t.Fatalf("POST: %+v", r)
	}
	if got := p.BackendFor(t, ""); got != "a" {
		t.Errorf("right after POST a client got %q", got)
	}
	harness.ExpectLines(t, "the row", p.SQL(t, "SELECT id,region,port,healthy,weight,deleted FROM backends"), fmt.Sprintf("a|sa|%d|1|3|0", a.Addr.Port()))
	p.SQL(t, "UPDATE backends SET soft_limit=77")
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if got := p.Backends(t)["a"]; got.SoftLimit != 77 || got.Weight != 3 {
			return fmt.Errorf("%+v", got)
		}
		return nil
	})
	if r := p.MustRequest(t, "DELETE", "/api/v1/backends/a", ""); r.Code != 204 {
		t.Errorf("DELETE: %+v", r)
	}
	harness.ExpectLines(t, "the rows after DELETE", p.SQL(t, "SELECT count(*) FROM backends"), "0")
	if e := p.Explain(t, "200.160.2.3").Chosen; e != "" {
		t.Errorf("after DELETE a client would go to %s", e)
	}
}
