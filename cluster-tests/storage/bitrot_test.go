package storage

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// flipBits inverts one bit in each byte that bits selects, as a failing disk does. No process may use the
// file.
func flipBits(t testing.TB, path string, bits func(b []byte) []int) {
	t.Helper()
	b := readFile(t, path)
	for _, at := range bits(b) {
		b[at] ^= 4
	}
	harness.Overwrite(t, path, b)
}

// pageTypeOffsets returns the index of the first byte of each database page except the first page. If it is
// wrong, no row of the page can be found.
func pageTypeOffsets(b []byte) (at []int) {
	for page := 4096; page < len(b); page += 4096 {
		at = append(at, page)
	}
	return at
}

// startFilledMesh starts a mesh of two POPs with 301 backends. The tests damage the files of p, the second POP.
func startFilledMesh(t testing.TB) (m *harness.Mesh, first, p *harness.POP) {
	m = harness.NewMesh(t, 2, harness.LongConnectTimeout)
	first, p = m.POPs[0], m.POPs[1]
	rows := harness.StartBackends(t, "sa")
	for i := range 300 {
		rows = append(rows, harness.BackendRow(fmt.Sprintf("b-%03d", i), "us", harness.RefusingAddr(t)))
	}
	first.SQL(t, harness.InsertSQL(rows...)+"UPDATE backends SET healthy=0 WHERE region='us'; INSERT INTO backend_options (id, country) VALUES ('b-001', 'BR');")
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	return m, first, p
}

// checkRecovery starts the POP and checks that it serves clients and gets the rows of the other POPs.
func checkRecovery(t testing.TB, m *harness.Mesh, p *harness.POP) {
	t.Helper()
	p.Start(t)
	if err := p.CheckBackend("", "sa-1"); err != nil {
		t.Errorf("ready, but %v", err)
	}
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	if got := p.SQL(t, "PRAGMA integrity_check"); got != "ok\n" {
		t.Errorf("integrity_check: %s", got)
	}
	harness.CheckReplication(t, "after", m.POPs...)
}

// damagedFile returns the file to which the POP has moved a damaged file. There must be exactly one.
func damagedFile(t testing.TB, p *harness.POP, pattern string) string {
	t.Helper()
	files, err := filepath.Glob(p.DB + pattern)
	if err != nil || len(files) != 1 {
		t.Fatalf("%s%s: %q, %v; want one file", p.DB, pattern, files, err)
	}
	return files[0]
}

// TestDamagedDatabase: a POP that finds its database damaged at the start moves it aside and gets the
// rows from other POPs. The damage does not reach them.
func TestDamagedDatabase(t *testing.T) {
	needs.Declare(t, needs.Time)
	m, first, p := startFilledMesh(t)
	harness.StopAll(t, p)
	flipBits(t, p.DB, pageTypeOffsets)
	damaged := readFile(t, p.DB)
	checkRecovery(t, m, p)
	aside := damagedFile(t, p, ".*.damaged")
	p.ExpectLog(t, `"level":"error"`, "routing database was damaged", aside)
	if b, err := os.ReadFile(aside); err != nil || !bytes.Equal(b, damaged) {
		t.Errorf("%s is not what was found: %v", aside, err)
	}
	if code, out, errs := p.Run(t, "check"); code != 0 || !harness.ContainsAll(out, []string{"already repaired", aside}) {
		t.Errorf("check: %d %q %q", code, out, errs)
	}
	harness.WaitForResult(t, "SELECT count(*) FROM backends WHERE id LIKE 'b-%'", "300", first, p)
}

// TestDamagedRows: a wrong letter in a row and in its record, which SQLite cannot notice, is corrected
// too.
func TestDamagedRows(t *testing.T) {
	needs.Declare(t, needs.Time)
	m, first, p := startFilledMesh(t)
	first.SQL(t, "UPDATE backends SET app='quite-a-long-name' WHERE id='b-017'")
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	harness.StopAll(t, p)
	flipBits(t, p.DB, func(b []byte) (all []int) {
		for at := range b {
			if bytes.HasPrefix(b[at:], []byte("quite-a-long-name")) {
				all = append(all, at+9)
			}
		}
		if len(all) < 2 {
			t.Fatalf("the name stands in the file %d times, want in the row and in its record", len(all))
		}
		return all
	})
	checkRecovery(t, m, p)
	harness.WaitForResult(t, "SELECT count(*) FROM backends WHERE app='quite-a-long-name'", "1", m.POPs...)
	p.ExpectLog(t, `"level":"warn"`, "b-017", "damaged")
}

// TestDamagedLog: SQLite reads the write-ahead log of a killed POP up to the damage, and reports
// nothing. The POP reports it, also if it was killed during a checkpoint, which leaves the database
// file damaged as well.
func TestDamagedLog(t *testing.T) {
	needs.Declare(t, needs.Time)
	m, first, p := startFilledMesh(t)
	n := 0
	inLog := func() error {
		if log, err := os.ReadFile(p.DB + "-wal"); err != nil || !holdsCommit(log) {
			return errors.New("the log holds no change")
		}
		return nil
	}
	harness.Eventually(t, harness.WaitTimeout, func() error {
		n++
		first.SQL(t, fmt.Sprintf("UPDATE backends SET weight=%d", n%7+2))
		if err := harness.WaitFor(5*time.Second, inLog); err != nil {
			return err // a checkpoint empties the log after a second
		}
		p.Kill(t)
		if inLog() == nil {
			return nil
		}
		p.Start(t)
		harness.WaitForMesh(t, m.POPs...)
		return errors.New("the log had just been folded")
	})
	flipBits(t, p.DB+"-wal", func([]byte) []int { return []int{32 + 24 + 1000} })
	checkRecovery(t, m, p)
	p.ExpectLog(t, `"level":"error"`, "of its pages are lost", damagedFile(t, p, "-wal.*.damaged"))
}

// holdsCommit reports whether a write-ahead log holds a whole transaction since its last restart, which
// gives its header new salts: https://www.sqlite.org/fileformat2.html, section 4.
func holdsCommit(log []byte) bool {
	const header, frameHeader, page = 32, 24, 4096
	for at := header; at+frameHeader+page <= len(log); at += frameHeader + page {
		frame := log[at:]
		if !bytes.Equal(frame[8:16], log[16:24]) {
			return false
		}
		if [4]byte(frame[4:]) != [4]byte{} { // the last frame of a transaction
			return true
		}
	}
	return false
}

// TestDamagedAlone: a POP that knows no other POP keeps its damaged file and refuses to start.
func TestDamagedAlone(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartPOP(t, harness.StartBackends(t, "sa"))
	harness.StopAll(t, p)
	flipBits(t, p.DB, pageTypeOffsets)
	before := readFile(t, p.DB)
	p.CheckStartFails(t, 1, p.DB, "not a valid SQLite database", "knows no other", ".recover", "EDGEPROXY_JOIN")
	if after, err := os.ReadFile(p.DB); err != nil || !bytes.Equal(before, after) {
		t.Errorf("the file was changed, %v", err)
	}
	if code, out, _ := p.Run(t, "check"); code != 2 || !harness.ContainsAll(out, []string{p.DB, "not a valid SQLite database"}) {
		t.Errorf("check: %d %q", code, out)
	}
}
