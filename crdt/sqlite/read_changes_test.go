package sqlite

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"pgregory.net/rapid"
)

// follower knows the tables of backends from ReadChanges alone, by table and id.
type follower struct {
	at     Moment
	rows   map[string]map[any][]any
	partly int // how often it was given only the changed rows
}

func rowsByID(rows [][]any) map[any][]any {
	byID := make(map[any][]any, len(rows))
	for _, row := range rows {
		byID[fmt.Sprint(row[0])] = row
	}
	return byID
}

func backendRows(img *Image) map[string]map[any][]any {
	return map[string]map[any][]any{"backends": rowsByID(img.Backends), "backend_options": rowsByID(img.BackendOptions),
		"backend_pops": rowsByID(img.BackendPops), "registrations": rowsByID(img.Registrations)}
}

func (f *follower) follow(img *Image) {
	f.at = img.At
	if img.Changed == nil {
		f.rows = backendRows(img)
		return
	}
	f.partly++
	for table, changed := range backendRows(img) {
		for _, id := range img.Changed {
			delete(f.rows[table], any(id))
		}
		maps.Copy(f.rows[table], changed)
	}
}

// execute runs statements as another program. One that the tables refuse changes nothing.
func execute(r *rapid.T, path, statements string) {
	db := openOther(path)
	defer db.Close()
	if _, err := db.Exec(statements); err != nil {
		r.Log(statements, err)
	}
}

// TestReadChanges checks that ReadChanges gives the same rows as a read of everything, after any
// sequence of changes by other programs and other POPs.
func TestReadChanges(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	partly := 0
	checkProperty(t, func(t testing.TB, r *rapid.T) {
		dir := t.TempDir()
		pops := make([]*pop, 2)
		for i, node := range []string{"sa", "us"} {
			s, err := open(t.Context(), filepath.Join(dir, node), busyTimeout)
			if err != nil {
				r.Fatal(err)
			}
			defer s.Close()
			pops[i] = &pop{Store: s, t: t, life: Life{Node: node}, now: wall}
			pops[i].begin()
		}
		p, q := pops[0], pops[1]
		backup := filepath.Join(dir, "backup")
		id := rapid.SampledFrom([]string{"'a'", "'b'", "'c'", "7", "x'00'"})
		var f follower
		var checksum Checksum
		for range rapid.IntRange(1, 25).Draw(r, "steps") {
			a, b, n := id.Draw(r, "id"), id.Draw(r, "other"), rapid.IntRange(0, 9).Draw(r, "number")
			statement := ""
			switch rapid.IntRange(0, 20).Draw(r, "what") {
			case 0, 1:
				statement = fmt.Sprintf("INSERT OR REPLACE INTO backends (id, port) VALUES (%s, %d)", a, n)
			case 2:
				statement = fmt.Sprintf("UPDATE backends SET weight = %d WHERE id IS %s", n, a)
			case 3:
				statement = fmt.Sprintf("DELETE FROM backends WHERE id IS %s", a)
			case 4:
				statement = fmt.Sprintf("UPDATE OR REPLACE backends SET id = %s WHERE id IS %s", b, a)
			case 5:
				statement = fmt.Sprintf("INSERT OR REPLACE INTO backend_options (id, draining) VALUES (%s, %d)", a, n%2)
			case 6:
				statement = fmt.Sprintf("INSERT OR REPLACE INTO registrations (id, pop) VALUES (%s, 'p%d')", a, n)
			case 7:
				statement = "DROP TRIGGER IF EXISTS crdt_backends_update; UPDATE backends SET soft_limit = coalesce(soft_limit, 0) + 1"
			case 8:
				statement = `CREATE TABLE old AS SELECT * FROM backends; DROP TABLE backends;
					CREATE TABLE backends (id TEXT PRIMARY KEY, app, region, wg_ip, port, healthy, weight, soft_limit, hard_limit, deleted);
					INSERT INTO backends SELECT * FROM old; DROP TABLE old`
			case 9:
				p.takeLocalChanges()
			case 10:
				q.takeLocalChanges()
				delta, _, err := q.Since(t.Context(), must(p.Heads(t.Context())), 1000)
				if err != nil {
					r.Fatal(err)
				}
				must(p.Apply(t.Context(), "us", delta))
			case 11:
				execute(r, q.path, fmt.Sprintf("INSERT OR REPLACE INTO backends (id, port) VALUES ('b', %d)", n))
			case 12:
				if err := p.Backup(t.Context(), backup); err != nil && n < 5 {
					r.Log(err) // it is there already
				}
			case 13:
				if _, err := identify(backup); err == nil {
					p.takeLocalChanges()
					if n%2 == 0 {
						must(RestoreRows(t.Context(), p.path, backup, RowRestore{AsWritten: true, Prune: n%4 == 0}))
					} else if err := Overwrite(t.Context(), p.path, backup); err != nil {
						r.Fatal(err)
					}
				}
			case 14:
				must(p.Check(t.Context()))
			case 15:
				statement = fmt.Sprintf("INSERT OR REPLACE INTO options (id, value) VALUES (%s, '%d')", a, n)
			case 16:
				statement = fmt.Sprintf("DELETE FROM options WHERE id IS %s", a)
			case 17:
				execute(r, q.path, fmt.Sprintf("INSERT OR REPLACE INTO options (id, value) VALUES ('b', '%d')", n))
			case 18:
				statement = fmt.Sprintf("INSERT OR REPLACE INTO services (app, hard_limit) VALUES (%s, %d)", a, n)
			case 19:
				statement = fmt.Sprintf("UPDATE OR REPLACE services SET app = %s WHERE app IS %s", b, a)
			case 20: // around maxChangedRows
				statement = fmt.Sprintf(`WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < %d)
					INSERT OR REPLACE INTO options (id, value) SELECT 'services/' || i || '/x', %d FROM n`, maxChangedRows-2+n, n)
			}
			if statement != "" {
				execute(r, p.path, statement)
			}
			if n < 3 {
				continue
			}
			if _, err := p.Poll(t.Context()); err != nil {
				r.Fatal(err)
			}
			img := must(p.ReadChanges(t.Context(), f.at))
			f.follow(img)
			checksum.Update(img)
			all := must(p.Read(t.Context()))
			if !SameRows(img.Options, all.Options) {
				r.Fatalf("options: by its changes\n%v\nby all rows\n%v", img.Options, all.Options)
			}
			if !SameRows(img.Services, all.Services) {
				r.Fatalf("services: by its changes\n%v\nby all rows\n%v", img.Services, all.Services)
			}
			want := backendRows(all)
			for table := range want {
				if got := f.rows[table]; !maps.EqualFunc(got, want[table], func(a, b []any) bool { return SameRows([][]any{a}, [][]any{b}) }) {
					r.Fatalf("%s: by its changes\n%v\nby all rows\n%v", table, got, want[table])
				}
			}
		}
		must(p.Poll(t.Context()))
		checksum.Update(must(p.ReadChanges(t.Context(), f.at)))
		if checksum.Sum() != finishScan(t, must(p.BeginScan(t.Context()))) {
			r.Fatal("the checksum of the changes is not that of all rows")
		}
		partly += f.partly
	})
	if partly == 0 {
		t.Error("all rows were read every time")
	}
}

func TestReadChangesReadsOnlyTheChangedOptionOfAService(t *testing.T) {
	p := newPop(t, newPath(t), "sa")
	raw(t, p.path, `INSERT INTO options (id, value) VALUES ('services/a/cache', '1'), ('services/b/cache', '1')`)
	p.takeLocalChanges()
	before := must(p.Read(t.Context()))
	raw(t, p.path, `UPDATE options SET value = '0' WHERE id = 'services/b/cache'`)
	after := must(p.ReadChanges(t.Context(), before.At))
	if &after.Options[0][0] != &before.Options[0][0] {
		t.Error("the unchanged row was read again")
	}
	if old, now := before.Options[1][1], after.Options[1][1]; old != "1" || now != "0" {
		t.Errorf("the changed row has %v in the earlier image, and %v in the later one", old, now)
	}
}

func TestReadChangesReadsOnlyTheChangedCertificate(t *testing.T) {
	p := newPop(t, newPath(t), "sa")
	raw(t, p.path, `INSERT INTO certs (id) VALUES ('a'), ('b'), ('c');
		INSERT INTO cert_orders (id) SELECT id FROM certs; INSERT INTO cert_keys (id) SELECT id FROM certs`)
	p.takeLocalChanges()
	last := must(p.Read(t.Context()))
	var checksum Checksum
	checksum.Update(last)
	certRows := func(img *Image) [][]any { return slices.Concat(img.Certs, img.CertOrders, img.CertKeys) }
	for _, step := range []struct {
		statement string
		read      int
	}{
		{"UPDATE certs SET chain = 'x' WHERE id = 'b'", 1},
		{"UPDATE cert_orders SET previous = 'x' WHERE id = 'a'", 1},
		{"INSERT INTO cert_keys (id) VALUES ('0')", 1},
		{"DELETE FROM certs WHERE id = 'a'", 0},
	} {
		raw(t, p.path, step.statement)
		p.takeLocalChanges()
		img := must(p.ReadChanges(t.Context(), last.At))
		read := slices.DeleteFunc(certRows(img), func(row []any) bool {
			return slices.ContainsFunc(certRows(last), func(old []any) bool { return &old[0] == &row[0] })
		})
		if len(read) != step.read {
			t.Errorf("%s: the rows %v were read, want %d", step.statement, read, step.read)
		}
		checksum.Update(img)
		if checksum.Sum() != finishScan(t, must(p.BeginScan(t.Context()))) {
			t.Errorf("%s: the checksum is not that of all rows", step.statement)
		}
		last = img
	}
}

// TestReadChangesReusesRules: client rules are read again only after a change of one, by
// another program or another POP.
func TestReadChangesReusesRules(t *testing.T) {
	p, q := newPop(t, newPath(t), "sa"), newPop(t, newPath(t), "us")
	raw(t, p.path, `WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 200)
		INSERT INTO client_rules (id, clients, action) SELECT i, '10.0.0.' || i, 'deny' FROM n`)
	p.takeLocalChanges()
	last := must(p.Read(t.Context()))
	var checksum Checksum
	checksum.Update(last)
	for _, step := range []struct {
		name   string
		change func()
		reused bool
	}{
		{"a backend", func() { put(t, p.Store, "a") }, true},
		{"its record", func() { p.takeLocalChanges() }, true},
		{"a rule without a record", func() { raw(t, p.path, "UPDATE client_rules SET action = 'allow' WHERE id = '7'") }, false},
		{"a rule with a record", func() { raw(t, p.path, "DELETE FROM client_rules WHERE id = '8'"); p.takeLocalChanges() }, false},
		{"another backend", func() { put(t, p.Store, "b") }, true},
		{"a rule of another POP", func() {
			raw(t, q.path, "INSERT INTO client_rules (id, clients, action) VALUES ('x', 'BR', 'deny')")
			q.takeLocalChanges()
			p.pull(q, 1000)
		}, false},
	} {
		step.change()
		img, all := must(p.ReadChanges(t.Context(), last.At)), must(p.Read(t.Context()))
		if reused := &img.ClientRules[0] == &last.ClientRules[0]; reused != step.reused || !SameRows(img.ClientRules, all.ClientRules) {
			t.Errorf("%s: reused %t, want %t; same rows %t", step.name, reused, step.reused, SameRows(img.ClientRules, all.ClientRules))
		}
		var want Checksum
		want.Update(all)
		if checksum.Update(img); checksum.Sum() != want.Sum() {
			t.Errorf("%s: the checksum differs from that of all rows", step.name)
		}
		last = img
	}
}

func TestReadChangesSharesUnchangedKeys(t *testing.T) {
	p := newPop(t, newPath(t), "sa")
	insert := func(from, to int) string {
		return fmt.Sprintf(`WITH RECURSIVE n(i) AS (SELECT %d UNION ALL SELECT i + 1 FROM n WHERE i < %d)
			INSERT INTO cert_keys (id, sealed) SELECT i || ' sa', 'old' FROM n;`, from, to)
	}
	raw(t, p.path, insert(1, 10))
	p.takeLocalChanges()
	last := must(p.Read(t.Context()))
	for _, step := range []struct{ name, change string }{
		{"a few rows", insert(11, 11) + "UPDATE cert_keys SET sealed = 'new' WHERE id = '3 sa'; DELETE FROM cert_keys WHERE id = '5 sa'"},
		{"too many rows to read one by one", insert(12, 12+maxChangedRows) + "UPDATE cert_keys SET sealed = 'new' WHERE id = '4 sa'"},
	} {
		raw(t, p.path, step.change)
		p.takeLocalChanges()
		img, all := must(p.ReadChanges(t.Context(), last.At)), must(p.Read(t.Context()))
		if !SameRows(img.CertKeys, all.CertKeys) {
			t.Errorf("%s: got %v, want %v", step.name, img.CertKeys, all.CertKeys)
		}
		if &img.CertKeys[0][0] != &last.CertKeys[0][0] {
			t.Errorf("%s: an unchanged row is not shared", step.name)
		}
		last = img
	}
}
