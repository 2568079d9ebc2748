package storage

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// copyOver copies like cp: it writes into the existing file and does not replace it.
func copyOver(t testing.TB, from, to string) {
	t.Helper()
	harness.Overwrite(t, to, readFile(t, from))
}

// TestDatabaseReplaced: the POP uses another file under the database's name from then on, whether
// mv or cp put it there, and even if the last change of the old file is only in its WAL.
func TestDatabaseReplaced(t *testing.T) {
	needs.Declare(t, needs.Time)
	a, b := harness.StartBackend(t, "a", "sa").Row(), harness.StartBackend(t, "b", "sa").Row()
	for name, replace := range map[string]func(t testing.TB, from, to string){"mv": harness.Rename, "cp": copyOver} {
		t.Run(name, func(t *testing.T) {
			needs.Declare(t)
			p := harness.StartPOP(t, []harness.Row{a}, harness.NoAffinity, noPeriodicReload)
			open := p.ConnectToBackend(t, "")
			for i := range 4 {
				next := []harness.Row{b, a}[i%2]
				path := p.MakeDatabase(t, fmt.Sprintf("other-%d.db", i), next)
				p.WaitForCheckpoint(t)
				if i > 1 { // a change that is only in the WAL of the old file
					p.SQL(t, "UPDATE backends SET weight=weight+1")
				}
				replace(t, path, p.DB)
				harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckBackend("", next.ID) })
				harness.Eventually(t, harness.WaitTimeout, p.CheckReady)
				harness.ExpectLines(t, "what sqlite3 sees", p.SQL(t, "SELECT id, weight FROM backends"), next.ID+"|1")
				p.SQL(t, "UPDATE backends SET weight=9")
				waitForWeight(t, p, next.ID, 9)
			}
			open.CheckAlive(t)
			if got := strings.TrimSpace(p.SQL(t, "PRAGMA integrity_check")); got != "ok" {
				t.Errorf("integrity_check: %s", got)
			}
		})
	}
}

// TestDatabaseOverwrittenInABadMoment: the file is overwritten during a checkpoint, which a POP
// makes right after it has opened a file. What the file contains then is undefined, but the POP
// must not go on with its old data: the periodic reread finds what the POP could not notice.
func TestDatabaseOverwrittenInABadMoment(t *testing.T) {
	needs.Declare(t, needs.Time)
	a, b := harness.StartBackend(t, "a", "sa").Row(), harness.StartBackend(t, "b", "sa").Row()
	p := harness.StartPOP(t, []harness.Row{a}, harness.NoAffinity, "EDGEPROXY_DB_RELOAD_SECS=0.2")
	other := p.MakeDatabase(t, "b.db", b)
	for i := range 15 {
		harness.Rename(t, p.MakeDatabase(t, "a.db", a), p.DB)
		harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckBackend("", "a") })
		copyOver(t, other, p.DB)
		began := time.Now()
		err := harness.WaitFor(harness.WaitTimeout, func() error {
			if p.CheckNotReady("routing.db") == nil {
				return nil // it noticed that the file is broken
			}
			err := p.CheckBackend("", "b")
			if err == nil || time.Since(began) < 5*time.Second {
				return err
			}
			out, sqlErr := harness.RunSQLite(nil, p.DB, "SELECT id FROM backends ORDER BY id")
			has := slices.Sorted(maps.Keys(p.Backends(t)))
			if sqlErr == nil && slices.Equal(has, strings.Fields(string(out))) {
				return nil // the copy was lost, or mixed with the WAL: the POP has what the file says
			}
			return fmt.Errorf("%w; it has %v, the file says %q, %v", err, has, out, sqlErr)
		})
		if err != nil {
			t.Fatalf("round %d: %v", i, err)
		}
	}
}

// TestDatabaseLost: if the database vanishes or breaks, the POP keeps its last good routes.
// /ready, the log, the metric and the commands report it. The POP uses a good database again
// without a restart.
func TestDatabaseLost(t *testing.T) {
	needs.Declare(t, needs.Time)
	a := harness.StartBackend(t, "a", "sa").Row()
	noise := make([]byte, 1<<20) // more than a database without many rows has
	for i, r := 0, rand.New(rand.NewPCG(1, 2)); i < len(noise); i++ {
		noise[i] = byte(r.Uint32())
	}
	for name, c := range map[string]struct {
		lose func(t *testing.T, p *harness.POP)
		word string // in the reason
	}{
		"removed": {func(t *testing.T, p *harness.POP) { harness.Rename(t, p.DB, p.DB+".away") }, "file is missing"},
		"garbage": {func(t *testing.T, p *harness.POP) { harness.Overwrite(t, p.DB, noise) }, "not a valid SQLite database"},
		"text": {func(t *testing.T, p *harness.POP) {
			harness.Overwrite(t, p.DB, []byte(strings.Repeat("routes: none\n", 900)))
		}, "not a valid SQLite database"},
		"emptied":   {func(t *testing.T, p *harness.POP) { harness.Overwrite(t, p.DB, nil) }, ""}, // no table, or a WAL that does not fit: the reason varies
		"truncated": {func(t *testing.T, p *harness.POP) { harness.Truncate(t, p.DB, 6000) }, "not a valid SQLite database"},
		"pages broken": {func(t *testing.T, p *harness.POP) {
			body := readFile(t, p.DB)
			harness.Overwrite(t, p.DB, append(body[:4096:4096], noise[:len(body)-4096]...))
		}, "not a valid SQLite database"},
		"another shape":  {func(t *testing.T, p *harness.POP) { harness.Rename(t, p.MakeIncompleteDB(t), p.DB) }, "lacks wg_ip"},
		"newer":          {func(t *testing.T, p *harness.POP) { harness.Rename(t, p.MakeNewerDB(t), p.DB) }, "newer version"},
		"a directory":    {func(t *testing.T, p *harness.POP) { harness.Rename(t, p.DB, p.DB+".away"); harness.Mkdir(t, p.DB) }, "not a regular file"},
		"backends taken": {func(t *testing.T, p *harness.POP) { harness.Rename(t, p.MakeDBWithoutTable(t), p.DB) }, "no table backends"},
	} {
		t.Run(name, func(t *testing.T) {
			needs.Declare(t)
			p := harness.StartPOP(t, []harness.Row{a}, harness.NoAffinity, harness.NoHealthChecks)
			open := p.ConnectToBackend(t, "")
			harness.WaitForResult(t, "SELECT connections FROM backend_load", "1", p) // the POP's last write
			good := filepath.Join(p.Dir, "good.db")
			p.SQL(t, "VACUUM INTO '"+good+"'")
			p.WaitForCheckpoint(t)
			c.lose(t, p)
			harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckNotReady("routing.db", c.word) })
			p.ExpectLog(t, `"level":"error"`, "serving with the last good snapshot", c.word)
			if p.Metric(t, "edgeproxy_ready") != 0 {
				t.Error("the metric says ready")
			}
			if code, _, errs := p.Run(t, "healthcheck"); code != 1 || !strings.Contains(errs, c.word) {
				t.Errorf("healthcheck: %d %q", code, errs)
			}
			if r := p.MustRequest(t, "PATCH", "/api/v1/backends/a", `{"weight":5}`); r.Code != 503 || !strings.Contains(r.Body, c.word) {
				t.Errorf("a change by API: %+v, want 503 and the reason", r)
			}
			open.CheckAlive(t)
			if got := p.BackendFor(t, ""); got != "a" {
				t.Errorf("a client went to %q", got)
			}

			if fi, err := os.Stat(p.DB); err == nil && fi.IsDir() {
				harness.Rename(t, p.DB, p.DB+".dir")
			}
			harness.Rename(t, good, p.DB)
			harness.Eventually(t, harness.WaitTimeout, p.CheckReady)
			p.ExpectLog(t, "readable again")
			p.SQL(t, "UPDATE backends SET weight=6")
			waitForWeight(t, p, "a", 6)
			open.CheckAlive(t)
			if n := len(p.Log.Lines("serving with the last good snapshot")); n > 4 {
				t.Errorf("the log says %d times that the database is lost", n)
			}
		})
	}
}

// TestDatabaseRestoredInPlace: cp replaces the database by garbage, and then by a good copy,
// which the POP uses again.
func TestDatabaseRestoredInPlace(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartPOP(t, harness.StartBackends(t, "sa"), harness.NoAffinity, harness.NoHealthChecks)
	good := filepath.Join(p.Dir, "good.db")
	for i := range 3 {
		p.SQL(t, "VACUUM INTO '"+good+"'")
		p.WaitForCheckpoint(t) // a later one would write into the garbage
		harness.Overwrite(t, p.DB, []byte(strings.Repeat("garbage ", 1000+i)))
		harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckNotReady("not a valid SQLite database") })
		copyOver(t, good, p.DB)
		harness.Eventually(t, harness.WaitTimeout, p.CheckReady)
		p.SQL(t, fmt.Sprintf("UPDATE backends SET weight=%d", 30+i))
		waitForWeight(t, p, "sa-1", 30+i)
		harness.RemoveAll(t, good)
	}
}

// TestDatabaseCameBack: a database that is moved away and back is used again, with its last change.
func TestDatabaseCameBack(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartPOP(t, harness.StartBackends(t, "sa"), harness.NoAffinity)
	for i := range 3 {
		p.SQL(t, fmt.Sprintf("UPDATE backends SET weight=%d", 40+i)) // may still be only in the WAL
		harness.Rename(t, p.DB, p.DB+".away")
		harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckNotReady("file is missing") })
		harness.Rename(t, p.DB+".away", p.DB)
		harness.Eventually(t, harness.WaitTimeout, p.CheckReady)
		harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckBackend("", "sa-1") })
		if w := p.Backends(t)["sa-1"].Weight; w != int64(40+i) {
			t.Errorf("round %d: weight %d after the file came back, want %d", i, w, 40+i)
		}
	}
}
