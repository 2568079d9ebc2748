package sqlite

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt/history"
)

// keyring implements Mesh. Its last ID is the present one.
type keyring []string

func (k *keyring) ID() string            { return (*k)[len(*k)-1] }
func (k *keyring) HasHad(id string) bool { return slices.Contains(*k, id) }

// forkTest has an old machine with the services db and blog. Each reading of its clock is later than the one before.
type forkTest struct {
	t   *testing.T
	now int64
	old *pop
}

func newForkTest(t *testing.T) *forkTest {
	f := &forkTest{t: t, now: wall()}
	f.old = f.start("old", newPath(t), "old key")
	f.old.run(addDB, addPrivate, "INSERT INTO services (app) VALUES ('blog')", "INSERT INTO tokens (name, hash, role) VALUES ('ci', 'x', 'read')")
	return f
}

func (f *forkTest) start(name, path, key string) *pop {
	p := &pop{Store: openStore(f.t, path), t: f.t, life: Life{Node: name}, history: true, mesh: &keyring{key}}
	p.now = func() int64 { f.now += 100; return f.now }
	p.begin()
	return p
}

// restore starts a new machine with this key from a backup of the old one.
func (f *forkTest) restore(key string) *pop {
	path := newPath(f.t)
	if err := f.old.Backup(f.t.Context(), path); err != nil {
		f.t.Fatal(err)
	}
	return f.start("new", path, key)
}

// restartWithKey moves a POP with its rows into another mesh.
func (p *pop) restartWithKey(key string) {
	if err := p.End(p.t.Context()); err != nil {
		p.t.Fatal(err)
	}
	p.mesh = &keyring{key}
	p.begin()
}

const (
	removeBlog      = "DELETE FROM services WHERE app = 'blog'"
	removeOptions   = "DELETE FROM options"
	blogAndDB       = "blog db services/db/restrict_private"
	onlyDBWithGuard = "db services/db/restrict_private"
)

func TestRemovalsAcrossAFork(t *testing.T) {
	for name, c := range map[string]struct {
		steps func(f *forkTest) (restored *pop)
		want  string
	}{
		"a moved site stays": {want: blogAndDB, steps: func(f *forkTest) *pop {
			p := f.restore("new key")
			f.old.run(removeDB, removeOptions)
			f.old.restartWithKey("new key")
			return p
		}},
		"each side of a split keeps its site": {want: blogAndDB, steps: func(f *forkTest) *pop {
			p := f.restore("new key")
			p.run(removeBlog)
			f.old.run(removeDB, removeOptions)
			f.old.restartWithKey("new key")
			return p
		}},
		"an old machine that has removed nothing revives nothing": {want: onlyDBWithGuard, steps: func(f *forkTest) *pop {
			p := f.restore("new key")
			p.run(removeBlog)
			f.old.restartWithKey("new key")
			return p
		}},
		"a drill's machine that joins revives nothing": {want: onlyDBWithGuard, steps: func(f *forkTest) *pop {
			p := f.restore("new key")
			f.old.run(removeBlog)
			p.restartWithKey("old key")
			return p
		}},
		"if both get a third key, the removal holds": {want: onlyDBWithGuard, steps: func(f *forkTest) *pop {
			p := f.restore("new key")
			f.old.run(removeBlog)
			f.old.restartWithKey("third key")
			p.restartWithKey("third key")
			return p
		}},
		"a standby with the same key obeys": {want: onlyDBWithGuard, steps: func(f *forkTest) *pop {
			p := f.restore("old key")
			f.old.run(removeBlog)
			return p
		}},
		"a removal after the leaving holds": {want: onlyDBWithGuard, steps: func(f *forkTest) *pop {
			p := f.restore("new key")
			f.old.restartWithKey("new key")
			f.old.run(removeBlog)
			return p
		}},
	} {
		for _, order := range []string{"old first", "new first"} {
			t.Run(name+"/"+order, func(t *testing.T) {
				f := newForkTest(t)
				a, b := f.old, c.steps(f)
				if order == "new first" {
					a, b = b, a
				}
				exchange(a, b)
				exchange(a, b)
				wantEqual(t, a, b)
				if got := cell(t, a.path, listRows); got != c.want {
					t.Errorf("the rows are %q, want %q", got, c.want)
				}
			})
		}
	}
}

func TestAMoveBringsNoTokenBack(t *testing.T) {
	f := newForkTest(t)
	p := f.restore("new key")
	f.old.run("DELETE FROM tokens")
	f.old.restartWithKey("new key")
	exchange(p, f.old)
	if got := cell(t, p.path, "SELECT count(*) FROM tokens"); got != "0" {
		t.Errorf("%s tokens", got)
	}
}

func TestADrillBringsNoBackendOfAnAgentBack(t *testing.T) {
	f := newForkTest(t)
	f.old.run(addBackend("agent", "db"), "INSERT INTO registrations (id) VALUES ('agent')")
	p := f.restore("new key")
	f.old.run("DELETE FROM backends; DELETE FROM registrations")
	f.old.confirm()
	p.restartWithKey("old key")
	f.old.pull(p, 1<<20)
	f.old.wantRows(blogAndDB)
}

func TestANoteNamesTheUndoOfAForkedRemoval(t *testing.T) {
	f := newForkTest(t)
	p := f.restore("new key")
	f.old.run(removeDB, removeOptions)
	p.restartWithKey("old key")
	exchange(p, f.old)
	p.wantNotes("service db was removed at old")

	_, change, _ := strings.Cut(p.ConflictNotes(time.UnixMilli(p.now()))[0].Text, "run: edgeproxy undo ")
	must(p.Undo(t.Context(), []string{change}, history.Author{}, true, nil))
	if got := cell(t, p.path, listRows); got != blogAndDB {
		t.Errorf("the rows after the undo are %q", got)
	}
	if all := strings.Join(p.changes(ChangeQuery{}), "\n"); strings.Contains(all, "crdt_") {
		t.Errorf("the history shows a mark:\n%s", all)
	}
}

func TestAFileNamesTheLatestKey(t *testing.T) {
	f := newForkTest(t)
	*f.old.mesh.(*keyring) = keyring{"old key", "rotated key"}
	if err := f.old.UpdateMeshID(t.Context()); err != nil {
		t.Fatal(err)
	}
	if marks := f.restore("rotated key").takeLocalChanges(); len(marks) > 0 {
		t.Errorf("a machine with only the new key has written %d records", len(marks))
	}
}

func TestALateSparingOverwritesNoUpdate(t *testing.T) {
	f := newForkTest(t)
	p := f.restore("new key")
	f.old.run(removeDB, removeOptions)
	f.old.restartWithKey("new key")
	beforeUpdate := p.firstPull()
	p.pull(f.old, 1<<20)
	p.run(updateDB)
	must(f.old.Apply(t.Context(), "new", beforeUpdate))
	exchange(p, f.old)
	if got := cell(t, f.old.path, "SELECT coalesce(health_check, '') FROM services WHERE app = 'db'"); got != "tcp" {
		t.Errorf("the health check is %q", got)
	}
}
