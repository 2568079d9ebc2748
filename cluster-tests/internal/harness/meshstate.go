package harness

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/testkit/cputime"
)

// meshState returns what a running POP reports about the mesh, to be appended
// to state.
func (p *POP) meshState() string {
	st, err := GetJSON[api.Status](p, "status")
	if err != nil {
		return ", status: " + err.Error()
	}
	r := st.Records
	s := fmt.Sprintf(", %d rows %s, missing %d, quarantined %d, tombstones %d, members", r.Rows, r.Digest, r.Missing, r.Quarantined, r.Tombstones)
	for _, m := range st.Members {
		s += " " + m.Name + "=" + m.Status
	}
	s += ", streams"
	for _, x := range st.Peers {
		s += fmt.Sprintf(" %s=%v(%d queued %s)", x.Node, x.Connected, x.Queued, x.Error)
	}
	if st.Waiting != "" {
		s += ", waiting: " + st.Waiting
	}
	return s
}

// States returns the state of each POP on a line of its own.
func States(pops ...*POP) string {
	var s strings.Builder
	for _, p := range pops {
		s.WriteString("\n" + p.state())
	}
	return s.String()
}

// CheckMember returns nil if p sees the member node with this status. The status ""
// means that p does not see it at all.
func (p *POP) CheckMember(node, status string) error {
	members, err := GetJSON[[]api.Member](p, "members")
	if err != nil {
		return err
	}
	for _, m := range members {
		if m.Name == node {
			if m.Status == status {
				return nil
			}
			return fmt.Errorf("%s sees %s as %s, want %s", p.Node, node, m.Status, status)
		}
	}
	if status == "" {
		return nil
	}
	return fmt.Errorf("%s does not see %s, want it %s", p.Node, node, status)
}

// CheckMesh returns nil if each of the POPs sees exactly these POPs as alive, and
// has streams to exactly the others.
func CheckMesh(pops ...*POP) error {
	var names []string
	for _, p := range pops {
		names = append(names, p.Node)
	}
	slices.Sort(names)
	for _, p := range pops {
		st, err := GetJSON[api.Status](p, "status")
		if err != nil {
			return err
		}
		var alive, connected []string
		for _, m := range st.Members {
			if m.Status == "alive" {
				alive = append(alive, m.Name)
			}
		}
		for _, s := range st.Peers {
			if s.Connected {
				connected = append(connected, s.Node)
			}
		}
		connected = append(connected, p.Node)
		slices.Sort(alive)
		slices.Sort(connected)
		if !slices.Equal(alive, names) || !slices.Equal(connected, names) {
			return fmt.Errorf("%s sees %q alive and has streams with %q, want %q", p.Node, alive, connected, names)
		}
	}
	return nil
}

// WaitForMesh waits until these POPs form a mesh.
func WaitForMesh(t testing.TB, pops ...*POP) {
	t.Helper()
	if err := WaitFor(WaitTimeout, func() error { return CheckMesh(pops...) }); err != nil {
		t.Fatalf("%v%s", err, States(pops...))
	}
}

// TablesQuery selects backends and their options, which must be equal on all POPs.
const TablesQuery = "SELECT 'backend', * FROM backends ORDER BY id;\nSELECT 'options', * FROM backend_options ORDER BY id" // one query per line, see sqliteCLI

// Query runs sqlite3 on the POP's database, as SQL does. It returns an error
// instead of ending the test.
func (p *POP) Query(statements string) (string, error) {
	out, err := RunSQLite(nil, "-cmd", BusyTimeout, p.DB, statements)
	if err != nil {
		err = fmt.Errorf("sqlite3 %s: %w: %s", p.DB, err, strings.TrimSpace(string(out)))
	}
	return string(out), err
}

// Write is Query without the output.
func (p *POP) Write(statements string) error {
	_, err := p.Query(statements)
	return err
}

// Change sends a request to the API, and returns an error if the status is not 2xx.
func (p *POP) Change(method, path, body string) error {
	a, err := p.Request(method, "/api/v1/"+path, body)
	if err == nil && a.Code/100 != 2 {
		err = fmt.Errorf("%s %s: %d %s", method, path, a.Code, strings.TrimSpace(a.Body))
	}
	if err == nil {
		p.afterWrite()
	}
	return err
}

// RunCommand runs a command of edgeproxy. If it fails, the error contains its output.
func (p *POP) RunCommand(args ...string) error {
	cmd := p.Command(args...)
	out, err := cmd.CombinedOutput()
	cputime.Count(p.test, cputime.Commands, cmd.ProcessState)
	if err != nil {
		err = fmt.Errorf("edgeproxy %s: %w: %s", strings.Join(args, " "), err, strings.TrimSpace(string(out)))
	}
	return err
}

// CheckEqual returns nil if the tables of all POPs are equal, and so are the digests
// that they report.
func CheckEqual(pops ...*POP) error {
	digest := ""
	for _, p := range pops {
		st, err := GetJSON[api.Status](p, "status")
		if err != nil {
			return err
		}
		if digest != "" && st.Records.Digest != digest || st.Records.Digest == "" {
			return fmt.Errorf("%s has digest %q, %s %q%s", p.Node, st.Records.Digest, pops[0].Node, digest, pops[0].DiffTables(p))
		}
		digest = st.Records.Digest
	}
	var first string // read once, because a write that is on its way could match each POP in turn
	for i, p := range pops {
		tables, err := p.Query(TablesQuery)
		switch {
		case err != nil:
			return err
		case i == 0:
			first = tables
		case tables != first:
			return errors.New("equal digests, but other rows" + pops[0].DiffTables(p))
		}
	}
	return nil
}

// DiffTables returns the rows in which the tables of two POPs differ, or "".
func (p *POP) DiffTables(q *POP) string {
	a, err := p.Query(TablesQuery)
	b, err2 := q.Query(TablesQuery)
	if err := errors.Join(err, err2); err != nil {
		return "\n" + err.Error()
	}
	if a == b {
		return ""
	}
	const most = 10
	in, text, n := map[string]bool{}, "", 0
	for line := range strings.Lines(a) {
		in[line] = true
	}
	for line := range strings.Lines(b) {
		if !in[line] {
			if n++; n <= most {
				text += "\n  only " + q.Node + ": " + strings.TrimSpace(line)
			}
		}
		delete(in, line)
	}
	for _, line := range SortedKeys(in) {
		if n++; n <= 2*most {
			text += "\n  only " + p.Node + ": " + strings.TrimSpace(line)
		}
	}
	return fmt.Sprintf("; %d lines differ:%s", n, text)
}

// WaitForEqualRows waits until all POPs have the same rows, and returns how long that took.
// Then it waits until they serve by these rows, even with Mesh.NoBarrier.
func WaitForEqualRows(t testing.TB, within time.Duration, pops ...*POP) time.Duration {
	t.Helper()
	began := time.Now()
	if err := WaitFor(within, func() error { return CheckEqual(pops...) }); err != nil {
		t.Fatalf("%v%s", err, States(pops...))
	}
	took := time.Since(began)
	pops[0].awaitRouters(pops)
	return took
}

// WaitForResult waits until a query has this result on all POPs.
func WaitForResult(t testing.TB, query, want string, pops ...*POP) {
	t.Helper()
	err := WaitFor(WaitTimeout, func() error {
		for _, p := range pops {
			got, err := p.Query(query)
			if err == nil && strings.TrimSpace(got) != want {
				err = fmt.Errorf("on %s %s says %q, want %q", p.Node, query, strings.TrimSpace(got), want)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		t.Fatalf("%v%s", err, States(pops...))
	}
}

// WriteRows inserts rows on each POP by SQL and by API, and deletes one of them.
func (m *Mesh) WriteRows(t testing.TB, prefix string) {
	t.Helper()
	for i, p := range m.POPs {
		for j := range 3 {
			p.SQL(t, InsertSQL(BackendRow(fmt.Sprintf("%s-%d-%d", prefix, i, j), "sa", RefusingAddr(t))))
		}
		id := fmt.Sprintf("%s-api-%d", prefix, i)
		if err := p.Change("POST", "backends", `{"id":"`+id+`","region":"us","addr":"`+RefusingAddr(t).String()+`","draining":true}`); err != nil {
			t.Fatal(err)
		}
		p.SQL(t, fmt.Sprintf("DELETE FROM backends WHERE id='%s-%d-1'", prefix, i))
	}
}

// CheckReplication checks that writes on each of the POPs reach all POPs, also those to a shared row.
func CheckReplication(t testing.TB, what string, pops ...*POP) {
	t.Helper()
	pops[0].SQL(t, strings.Replace(InsertSQL(BackendRow("shared", "sa", RefusingAddr(t))), "INSERT", "INSERT OR IGNORE", 1))
	WaitForResult(t, "SELECT count(*) FROM backends WHERE id='shared'", "1", pops...)
	for i, p := range pops {
		id := fmt.Sprintf("%s-%d", what, i)
		p.SQL(t, InsertSQL(BackendRow(id, "sa", RefusingAddr(t))))
		p.SQL(t, fmt.Sprintf("UPDATE backends SET soft_limit=%d WHERE id='shared'", 200+i))
		WaitForResult(t, "SELECT count(*) FROM backends WHERE id='"+id+"'", "1", pops...)
		WaitForResult(t, "SELECT soft_limit FROM backends WHERE id='shared'", fmt.Sprint(200+i), pops...)
	}
	WaitForEqualRows(t, ConvergeTimeout, pops...)
}
