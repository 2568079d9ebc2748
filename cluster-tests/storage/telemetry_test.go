package storage

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// queryValue runs a query for one value and returns the value.
func queryValue(t testing.TB, s *harness.SQLSession, query string) string {
	t.Helper()
	if _, err := fmt.Fprintln(s.In, query+";"); err != nil {
		t.Fatal(err)
	}
	line, err := s.Out.ReadString('\n')
	if err != nil {
		t.Fatalf("sqlite3: %s: %v", query, err)
	}
	return strings.TrimSpace(line)
}

const (
	sumQuery      = "SELECT connections, own, headroom FROM mesh_backends WHERE id='a'"
	popNamesQuery = "SELECT region FROM pops ORDER BY region"
)

// TestTelemetryTables: the database of each POP shows the open connections of
// all POPs. Those of a POP that died are gone once its lease is over.
func TestTelemetryTables(t *testing.T) {
	needs.Declare(t, needs.Time)
	a := harness.StartBackend(t, "a", "sa").Row()
	a.Hard = 50
	m := harness.PlanMesh(t, 2, harness.LongConnectTimeout)
	m.POPs[0].Seed(t, a)
	m.Start(t)
	sa, us := m.POPs[0], m.POPs[1]
	for _, p := range m.POPs {
		harness.WaitForResult(t, popNamesQuery, "sa\nus", p)
		harness.WaitForResult(t, sumQuery, "0|0|50", p)
		waitForWeight(t, p, "a", 1) // routing follows the file a little later
	}
	us.HoldConnections(t, 7)
	sa.HoldConnections(t, 2)
	harness.WaitForResult(t, sumQuery, "9|2|41", sa)
	harness.WaitForResult(t, sumQuery, "9|7|41", us)
	if err := sa.CheckQuery(t, "SELECT p.region, l.connections, l.incarnation = p.incarnation, l.seq > 0 FROM backend_load l JOIN pops p ON p.node = l.pop ORDER BY 1", "sa|2|1|1\nus|7|1|1"); err != nil {
		t.Error(err)
	}

	us.Kill(t)
	harness.Eventually(t, harness.ConvergeTimeout, func() error { return sa.CheckQuery(t, popNamesQuery, "sa") }) // the lease is 10 s
	harness.WaitForResult(t, sumQuery, "2|2|48", sa)
	if err := us.CheckQuery(t, "SELECT count(*) FROM backend_load", "2"); err != nil {
		t.Error(err)
	}
	us.Start(t)
	harness.WaitForResult(t, sumQuery, "2|0|48", us)

	// Each POP writes these tables itself: they are not in its records or
	// backups, and are empty when it has stopped.
	for _, p := range m.POPs {
		if n := p.Status(t).Records.Rows; n != 1 {
			t.Errorf("%d records, want that of the backend", n)
		}
	}
	sa.MustRun(t, "backup", "copy.db")
	if got := harness.RunSQL(t, sa.Dir+"/copy.db", "SELECT count(*) FROM pops"); got != "0\n" {
		t.Errorf("%s POPs in the backup", got)
	}
	us.Stop(t)
	if err := us.CheckQuery(t, "SELECT count(*) FROM pops", "0"); err != nil {
		t.Error(err)
	}
}

// TestTelemetryCostsNothing: while nothing changes, a POP writes nothing to its
// database. When it writes telemetry, it does not read its tables again.
func TestTelemetryCostsNothing(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.PlanMesh(t, 2, "EDGEPROXY_DB_RELOAD_SECS=1", harness.LongConnectTimeout)
	m.POPs[0].Seed(t, harness.StartBackend(t, "a", "sa").Row())
	m.POPs[1].SetEnv("EDGEPROXY_DB_RELOAD_SECS", "3600")
	m.Start(t)
	sa, us := m.POPs[0], m.POPs[1]
	for _, p := range m.POPs {
		harness.WaitForResult(t, popNamesQuery, "sa\nus", p)
		harness.WaitForResult(t, "SELECT pop FROM backend_health", sa.Node, p) // the first verdict is a change
		harness.Eventually(t, harness.WaitTimeout, func() error { return checkWALEmpty(p) })
	}
	session := harness.OpenSQL(t, us.DB)
	version := queryValue(t, session, "PRAGMA data_version")
	waitForReads(t, sa, 4) // one each second
	if now := queryValue(t, session, "PRAGMA data_version"); now != version {
		t.Errorf("an idle POP wrote its file: data_version %s, then %s", version, now)
	}

	reads := us.Metric(t, "edgeproxy_database_reads_total")
	for i := range 3 {
		us.HoldConnections(t, 1)
		sa.HoldConnections(t, 1)
		harness.WaitForResult(t, "SELECT connections, own FROM mesh_backends", fmt.Sprintf("%d|%d", 2*i+2, i+1), us)
	}
	if now := us.Metric(t, "edgeproxy_database_reads_total"); now != reads {
		t.Errorf("the tables were read %v times because of telemetry", now-reads)
	}
	us.SQL(t, "UPDATE backends SET weight=7")
	waitForWeight(t, us, "a", 7)
	harness.Eventually(t, harness.WaitTimeout, func() error { return checkWALEmpty(us) })
}

// checkWALEmpty returns an error unless the database's write-ahead log is empty.
func checkWALEmpty(p *harness.POP) error {
	var st syscall.Stat_t
	if err := syscall.Stat(p.DB+"-wal", &st); err != nil {
		return err
	}
	if st.Size > 0 {
		return fmt.Errorf("the log has %d bytes", st.Size)
	}
	return nil
}

// TestTelemetryBesideATableOfTheSameName: if the operator has a table with the
// name of a telemetry table, the POP names it in the log, leaves it alone and
// serves.
func TestTelemetryBesideATableOfTheSameName(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.NewPOP(t)
	p.Seed(t, harness.StartBackend(t, "a", "sa").Row())
	p.SQL(t, "CREATE TABLE pops (id INTEGER PRIMARY KEY, city TEXT NOT NULL); INSERT INTO pops VALUES (1, 'São Paulo')")
	p.Start(t)
	if got := p.BackendFor(t, ""); got != "a" {
		t.Errorf("a client went to %q", got)
	}
	p.ExpectLog(t, "telemetry", "table pops was not created by edgeproxy")
	if err := p.CheckQuery(t, "SELECT * FROM pops", "1|São Paulo"); err != nil {
		t.Error(err)
	}
	p.HoldConnections(t, 1)
	harness.WaitForResult(t, "SELECT backend, connections FROM backend_load", "a|1", p)
	p.SQL(t, "ALTER TABLE pops RENAME TO cities")
	harness.WaitForResult(t, "SELECT count(*) FROM sqlite_schema WHERE name='mesh_backends'", "1", p)
	harness.WaitForResult(t, "SELECT connections, own FROM mesh_backends", "1|1", p)
	if n := len(p.Log.Lines("was not created by edgeproxy")); n != 1 {
		t.Errorf("said %d times that the table was not created by edgeproxy", n)
	}
}
