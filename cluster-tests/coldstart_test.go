package clustertests

import (
	"fmt"
	"os"
	"testing"
	"time"
)

// writeRows inserts rows on each POP by SQL and by API, and deletes one of them.
func (m *mesh) writeRows(t testing.TB, prefix string) {
	t.Helper()
	for i, p := range m.pops {
		for j := range 3 {
			p.sql(t, insertSQL(backendRow(fmt.Sprintf("%s-%d-%d", prefix, i, j), "sa", refusingAddr(t))))
		}
		id := fmt.Sprintf("%s-api-%d", prefix, i)
		if err := p.change("POST", "backends", `{"id":"`+id+`","region":"us","addr":"`+refusingAddr(t).String()+`","draining":true}`); err != nil {
			t.Fatal(err)
		}
		p.sql(t, fmt.Sprintf("DELETE FROM backends WHERE id='%s-%d-1'", prefix, i))
	}
}

// TestColdStart: all POPs are stopped or killed, and started in random order.
// They have the same rows as before, and accept changes.
func TestColdStart(t *testing.T) {
	t.Parallel()
	m := newMesh(t, rounds(3, 5))
	r := newRand(t)
	for round := range rounds(2, 6) {
		m.writeRows(t, fmt.Sprintf("round%d", round))
		waitForEqualRows(t, convergeTimeout, m.pops...)
		before := m.pops[0].sql(t, tablesQuery)
		if round%2 == 0 {
			stopAll(t, m.pops...)
		} else {
			for _, p := range m.pops {
				p.kill(t)
			}
		}
		order := r.Perm(len(m.pops))
		began := time.Now()
		for _, i := range order {
			m.pops[i].launch(t)
			if r.IntN(2) == 0 { // no POP may have to wait for those that start later
				m.pops[i].waitFor(t, m.pops[i].checkReady)
			}
		}
		for _, p := range m.pops {
			p.waitFor(t, p.checkReady)
		}
		ready := time.Since(began)
		waitForMesh(t, m.pops...)
		t.Logf("started in the order %v: all ready after %s, a mesh after %s", order, ready, time.Since(began))
		waitForEqualRows(t, convergeTimeout, m.pops...)
		if after := m.pops[0].sql(t, tablesQuery); after != before {
			t.Fatalf("the tables were\n%sand are\n%s", before, after)
		}
	}
	m.writeRows(t, "after")
	waitForEqualRows(t, convergeTimeout, m.pops...)
}

// TestEmptyDisk: a POP whose disk was replaced gets a new name and has all rows
// when it is ready. Its own changes reach the mesh.
func TestEmptyDisk(t *testing.T) {
	t.Parallel()
	m := newMesh(t, 3)
	m.writeRows(t, "old")
	waitForEqualRows(t, convergeTimeout, m.pops...)
	old := m.pops[2]
	old.kill(t)
	m.pops[0].sql(t, "UPDATE backends SET weight=7")
	waitForEqualRows(t, convergeTimeout, m.pops[:2]...)
	p := newPOP(t, old.env...)
	p.setEnv("EDGEPROXY_DB_PATH", p.db)
	m.pops[2] = p
	began := time.Now()
	p.start(t)
	ready := time.Since(began)
	if d := m.pops[0].diffTables(p); d != "" {
		t.Errorf("it is ready and lacks something: %s", d)
	}
	if p.Node == old.Node {
		t.Errorf("with an empty disk it is called %s again", p.Node)
	}
	waitForMesh(t, m.pops...)
	waitForEqualRows(t, convergeTimeout, m.pops...)
	t.Logf("an empty disk: ready with all rows after %s, equal in every way after %s", ready, time.Since(began))
	m.writeRows(t, "new")
	waitForEqualRows(t, convergeTimeout, m.pops...)
}

// removeAll deletes files and directories, as rm -rf does.
func removeAll(t testing.TB, paths ...string) {
	t.Helper()
	for _, path := range paths {
		if err := os.RemoveAll(path); err != nil {
			t.Fatal(err)
		}
	}
}
