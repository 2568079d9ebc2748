package sqlite

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// copied copies a database that no process is writing, with its log.
func copied(t *testing.T, from, to string) {
	t.Helper()
	execElsewhere(t, from, "PRAGMA wal_checkpoint(TRUNCATE)")
	shell(t, `cp "$1" "$2"`, from, to)
}

// restart closes the store, calls between to change the file, and starts again.
func (p *pop) restart(t *testing.T, clean bool, between func()) Begun {
	t.Helper()
	if clean {
		if err := p.End(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if err := p.Close(); err != nil {
		t.Fatal(err)
	}
	between()
	p.Store = openStore(t, p.path)
	return p.begin()
}

// TestEpochs: a file that is not the one from the last stop starts a new epoch, so that no
// sequence number is used twice. The original file continues its epoch.
func TestEpochs(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	for _, c := range []struct {
		name   string
		do     func(t *testing.T, p *pop) Begun
		expect string
	}{
		{"clean end", func(t *testing.T, p *pop) Begun { return p.restart(t, true, func() {}) }, ""},
		{"clean end, twice", func(t *testing.T, p *pop) Begun {
			p.restart(t, true, func() {})
			return p.restart(t, true, func() {})
		}, ""},
		{"killed, no local changes since the start", func(t *testing.T, p *pop) Begun {
			p.restart(t, true, func() {})
			return p.restart(t, false, func() {})
		}, ""},
		{"killed after writes", func(t *testing.T, p *pop) Begun { return p.restart(t, false, func() {}) }, "not clean"},
		{"backup of this life, killed, restored", func(t *testing.T, p *pop) Begun {
			copied(t, p.path, p.path+".copy")
			put(t, p.Store, "later")
			p.takeLocalChanges()
			return p.restart(t, false, func() { rename(t, p.path+".copy", p.path) })
		}, "not clean"},
		{"backup of this life, clean end, restored", func(t *testing.T, p *pop) Begun {
			copied(t, p.path, p.path+".copy")
			return p.restart(t, true, func() { rename(t, p.path+".copy", p.path) })
		}, "copy or a backup"},
		{"copy at rest, started, restored", func(t *testing.T, p *pop) Begun {
			p.restart(t, true, func() { shell(t, `cp "$1" "$1".copy`, p.path) })
			return p.restart(t, true, func() { rename(t, p.path+".copy", p.path) })
		}, "copy or a backup"},
		{"another POP's file", func(t *testing.T, p *pop) Begun {
			return p.restart(t, true, func() {
				q := newPop(t, newPath(t), "us")
				copied(t, q.path, p.path)
			})
		}, "written by us"},
		{"life was lost", func(t *testing.T, p *pop) Begun {
			return p.restart(t, true, func() { p.life = Life{Node: "sa"} })
		}, "copy or a backup"},
		{"file was lost", func(t *testing.T, p *pop) Begun {
			return p.restart(t, true, func() { shell(t, `rm "$1"`, p.path) })
		}, "no replication data"},
		{"both were lost", func(t *testing.T, p *pop) Begun {
			p.now = func() int64 { return wall() + 2000 }
			return p.restart(t, true, func() {
				shell(t, `rm "$1"`, p.path)
				p.life = Life{Node: "sa"}
			})
		}, "first start"},
		{"backup command", func(t *testing.T, p *pop) Begun {
			if err := p.Backup(t.Context(), p.path+".backup"); err != nil {
				t.Fatal(err)
			}
			return p.restart(t, true, func() { rename(t, p.path+".backup", p.path) })
		}, "copy or a backup"},
		{"moved over by a backup", func(t *testing.T, p *pop) Begun {
			copied(t, p.path, p.path+".copy")
			put(t, p.Store, "later")
			p.takeLocalChanges()
			rename(t, p.path+".copy", p.path)
			p.takeLocalChanges()
			begun, _ := p.Rebegun()
			return begun
		}, "copy or a backup"},
		{"restored in place", func(t *testing.T, p *pop) Begun {
			copied(t, p.path, p.path+".copy")
			put(t, p.Store, "later")
			p.takeLocalChanges()
			execElsewhere(t, p.path, "ATTACH '"+p.path+".copy' AS old; UPDATE crdt_control SET version = (SELECT version FROM old.crdt_control)")
			p.takeLocalChanges()
			begun, _ := p.Rebegun()
			return begun
		}, "copy or a backup"},
		{"moved away and back", func(t *testing.T, p *pop) Begun {
			rename(t, p.path, p.path+".away")
			if _, err := p.Fold(t.Context()); err == nil {
				t.Error("made records in a file that is gone")
			}
			rename(t, p.path+".away", p.path)
			p.takeLocalChanges()
			begun, _ := p.Rebegun()
			return begun
		}, ""},
		{"a peer knows more of us", func(t *testing.T, p *pop) Begun {
			o := must(p.Origin(t.Context()))
			must(p.Apply(t.Context(), "us", crdt.Delta{Ranges: []crdt.Range{{Origin: o, To: 50}}}))
			begun, _ := p.Rebegun()
			return begun
		}, "another POP has writes"},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := newPop(t, newPath(t), "sa")
			q := newPop(t, newPath(t), "eu") // received everything from p
			q.now = func() int64 { return wall() + 2000 }
			put(t, p.Store, "a", "b")
			p.takeLocalChanges()
			q.pull(p, 1000)
			before := p.life.Epoch
			begun := c.do(t, p)
			if begun.NewEpoch != (c.expect != "") || !strings.Contains(begun.Why, c.expect) {
				t.Errorf("%+v, want %q", begun, c.expect)
			}
			if (p.life.Epoch > before) != begun.NewEpoch {
				t.Errorf("epoch %d after %d", p.life.Epoch, before)
			}
			put(t, p.Store, "c")
			p.takeLocalChanges()
			q.pull(p, 1000)
			p.pull(q, 1000)
			wantEqual(t, p, q)
		})
	}
}

// TestAdoption: any write overrides the rows of a file that was made by hand.
func TestAdoption(t *testing.T) {
	mesh := newPop(t, newPath(t), "us")
	put(t, mesh.Store, "sa-node-1")
	raw(t, mesh.path, "UPDATE backends SET weight = 77 WHERE id = 'sa-node-1'")
	mesh.takeLocalChanges()
	path := newPath(t)
	raw(t, path, seedTable, seedRows)
	p := &pop{Store: openStore(t, path), t: t, life: Life{Node: "sa"}, now: wall}
	begun := p.begin()
	if begun.Adopted != 3 || begun.Edited != 0 || !begun.NewEpoch {
		t.Errorf("%+v", begun)
	}
	if rec := p.record("us-node-1"); rec.Newest().Time != crdt.Floor || len(rec.Cells) != 9 {
		t.Errorf("%v", rec)
	}
	p.pull(mesh, 1000)
	mesh.pull(p, 1000)
	wantEqual(t, p, mesh)
	if got := cell(t, p.path, "SELECT weight FROM backends WHERE id = 'sa-node-1'"); got != "77" {
		t.Errorf("weight %s", got)
	}
	p.takeLocalChanges()
	// A write to an adopted row gives only its column a new stamp.
	raw(t, p.path, "UPDATE backends SET weight = 3 WHERE id = 'eu-node-1'")
	if got := newestColumns(p.takeLocalChanges()); got != "eu-node-1 weight" {
		t.Errorf("new records: %q", got)
	}
}

// TestReplacedByHand: if edgeproxy did not write the new file, different rows count as
// written now, and missing ones are restored. A table that it lacks keeps its rows.
func TestReplacedByHand(t *testing.T) {
	for _, inPlace := range []bool{false, true} {
		t.Run(fmt.Sprint("in place ", inPlace), func(t *testing.T) {
			p, q := newPop(t, newPath(t), "sa"), newPop(t, newPath(t), "us")
			raw(t, p.path, seedRows, "INSERT INTO backend_options (id, country, draining) VALUES ('x', 'BR', 0)")
			p.takeLocalChanges()
			raw(t, q.path, "INSERT INTO pop_keys VALUES ('us', 'key')")
			q.takeLocalChanges()
			q.pull(p, 1000)
			p.pull(q, 1000)
			settle(t, p.Store)
			next := p.path + ".new"
			raw(t, next, seedTable, strings.Replace(seedRows, "8080, 1, 2, 50, 100, 0),", "8080, 1, 9, 50, 100, 0),", 1),
				"DELETE FROM backends WHERE id = 'us-node-1'", "INSERT INTO backends (id) VALUES ('new')")
			if inPlace {
				shell(t, `cat "$1" > "$2"`, next, p.path)
			} else {
				rename(t, next, p.path)
			}
			pollChange(t, p.Store)
			columns := newestColumns(p.takeLocalChanges())
			begun, is := p.Rebegun()
			if !inPlace && (columns != "new "+everyColumn+"; sa-node-1 weight" || begun.NewEpoch || begun.Restored != 2) {
				t.Errorf("new records: %q, %+v", columns, begun)
			}
			if !is || inPlace != begun.NewEpoch {
				t.Errorf("%+v", begun)
			}
			p.pull(q, 1000)
			q.pull(p, 1000)
			wantEqual(t, p, q)
			want := "sa-node-1 9, us-node-1 2, eu-node-1 2, new"
			if got := cell(t, q.path, "SELECT group_concat(concat_ws(' ', id, weight), ', ') FROM backends"); got != want {
				t.Errorf("%q, want %q", got, want)
			}
			if got := cell(t, p.path, "SELECT country FROM backend_options WHERE id = 'x'"); got != "BR" {
				t.Errorf("country %q", got)
			}
			if f := p.check(); len(f.Restored) > 0 || f.TriggersRestored {
				t.Errorf("%+v", f)
			}
		})
	}
}

// TestReplacedWithoutPeers: without peers no row can be restored, so the new file is all
// there is.
func TestReplacedWithoutPeers(t *testing.T) {
	p := newPop(t, newPath(t), "sa")
	raw(t, p.path, seedRows)
	p.takeLocalChanges()
	settle(t, p.Store)
	next := p.path + ".new"
	raw(t, next, seedTable, "INSERT INTO backends (id) VALUES ('new')")
	rename(t, next, p.path)
	pollChange(t, p.Store)
	p.takeLocalChanges()
	if got := cell(t, p.path, "SELECT group_concat(id) FROM backends"); got != "new" {
		t.Errorf("%q, want the new row only", got)
	}
	q := newPop(t, newPath(t), "us")
	q.pull(p, 1000)
	wantEqual(t, p, q)
}

// TestTriggersGone: rows that differ count as written in the meantime.
func TestTriggersGone(t *testing.T) {
	p := newPop(t, newPath(t), "sa")
	put(t, p.Store, "a", "b", "c")
	p.takeLocalChanges()
	execElsewhere(t, p.path, "DROP TRIGGER crdt_backends_update; DROP TRIGGER crdt_backends_insert; DROP TRIGGER crdt_backends_delete; UPDATE backends SET port = 5 WHERE id = 'a'; DELETE FROM backends WHERE id = 'b'; INSERT INTO backends (id) VALUES ('d')")
	if f := p.check(); !f.TriggersRestored || f.Edited != 3 || len(f.Restored) != 0 {
		t.Errorf("%+v", f)
	}
	if got := newestColumns(p.takeLocalChanges()); got != "a port; b †; d "+everyColumn {
		t.Errorf("new records: %q", got)
	}
	execElsewhere(t, p.path, "UPDATE backends SET port = 6 WHERE id = 'd'")
	if got := newestColumns(p.takeLocalChanges()); got != "d port" {
		t.Errorf("new records: %q", got)
	}
	if f := p.check(); f.TriggersRestored || f.Edited != 0 {
		t.Errorf("%+v", f)
	}
}

// TestReplacedWhileDown: if the POP had a database before, the rows of a file without
// records count as written now.
func TestReplacedWhileDown(t *testing.T) {
	p, q := newPop(t, newPath(t), "sa"), newPop(t, newPath(t), "us")
	raw(t, p.path, seedRows)
	p.takeLocalChanges()
	q.pull(p, 1000)
	begun := p.restart(t, true, func() {
		shell(t, `rm "$1"`, p.path)
		raw(t, p.path, seedTable, "INSERT INTO backends (id, weight) VALUES ('us-node-1', 9)")
	})
	if begun.Adopted != 0 || begun.Edited != 1 || !begun.NewEpoch {
		t.Errorf("%+v", begun)
	}
	p.pull(q, 1000)
	q.pull(p, 1000)
	wantEqual(t, p, q)
	if got := cell(t, q.path, "SELECT group_concat(weight) FROM backends"); got != "2,9,2" {
		t.Errorf("weights %s", got)
	}
}

// TestFirstStartThatFails: the next attempt still counts as the first start.
func TestFirstStartThatFails(t *testing.T) {
	path := newPath(t)
	raw(t, path, seedTable, seedRows)
	p := &pop{Store: openStore(t, path), t: t, life: Life{Node: "sa"}, now: wall}
	full := errors.New("no space")
	if _, err := p.Replicate(t.Context(), Replication{Life: p.life, Save: func(Life) error { return full }, Now: wall}); !errors.Is(err, full) {
		t.Errorf("%v", err)
	}
	p.begin()
	if rec := p.record("us-node-1"); rec.Newest().Time != crdt.Floor {
		t.Errorf("%v", rec)
	}
}

// TestReplicateReadOnly: Replicate returns ErrReadOnly, and the store can still be read.
func TestReplicateReadOnly(t *testing.T) {
	if os.Getuid() == 0 {
		// root can write any file, except on a read-only file system.
		t.Log("as the superuser: by the store's own word only")
	}
	s := openStore(t, newPath(t))
	put(t, s, "a")
	s.mu.Lock()
	s.readOnly = true
	s.mu.Unlock()
	_, err := s.Replicate(t.Context(), Replication{Life: Life{Node: "sa"}, Save: func(Life) error { return nil }, Now: wall})
	if !errors.Is(err, ErrReadOnly) {
		t.Errorf("%v", err)
	}
	wantIDs(t, s, "a")
	if _, err := s.Fold(t.Context()); err == nil {
		t.Error("made records in a read-only file")
	}
}

// TestApplyOnAFullDisk: nothing is lost, and the next call continues.
func TestApplyOnAFullDisk(t *testing.T) {
	p, q := newPop(t, newPath(t), "sa"), newPop(t, newPath(t), "us")
	put(t, p.Store, manyIDs("row", 200)...)
	raw(t, p.path, "UPDATE backends SET app = printf('%.*c', 2000, 'x')")
	q.now = func() int64 { return wall() }
	limit := func(pages int) {
		if _, err := q.writer.ExecContext(t.Context(), fmt.Sprintf("PRAGMA max_page_count = %d", pages)); err != nil {
			t.Fatal(err)
		}
	}
	p.takeLocalChanges()
	limit(1) // SQLite's minimum is the current size
	d, _, err := p.Since(t.Context(), nil, 1<<20)
	if err != nil || len(d.Records) != 200 {
		t.Fatal(len(d.Records), err)
	}
	before := must(q.Heads(t.Context()))
	if _, err := q.Apply(t.Context(), "sa", d); !errors.Is(err, ErrFull) {
		t.Errorf("%v", err)
	}
	execElsewhere(t, q.path, "INSERT INTO backends (id) VALUES ('mine')")
	if got := must(q.Heads(t.Context())); len(got) != len(before) {
		t.Errorf("heads %v after %v", got, before)
	}
	limit(1 << 20)
	begun, is := q.Rebegun()
	if is {
		t.Errorf("a full disk began an epoch: %+v", begun)
	}
	q.pull(p, 1<<20)
	p.pull(q, 1<<20)
	q.takeLocalChanges()
	p.pull(q, 1<<20)
	wantEqual(t, p, q)
}

// TestRestoreAsWritten: the rows of the copy count as written now. They also override rows
// of the mesh that have not arrived here yet.
func TestRestoreAsWritten(t *testing.T) {
	p, q := newPop(t, newPath(t), "us"), newPop(t, newPath(t), "sa")
	raw(t, p.path, seedRows)
	p.takeLocalChanges()
	q.pull(p, 1000)
	backup := p.path + ".backup"
	if err := p.Backup(t.Context(), backup); err != nil {
		t.Fatal(err)
	}
	raw(t, q.path, "UPDATE backends SET weight = 9 WHERE id = 'us-node-1'")
	q.takeLocalChanges()
	if _, err := RestoreRows(t.Context(), p.path, backup, RowRestore{AsWritten: true}); err != nil {
		t.Fatal(err)
	}
	p.takeLocalChanges()
	p.pull(q, 1000)
	q.pull(p, 1000)
	wantEqual(t, p, q)
	if got := cell(t, q.path, "SELECT weight FROM backends WHERE id = 'us-node-1'"); got != "2" {
		t.Errorf("weight %s, want the copy's", got)
	}
}
