package sqlite

import (
	"slices"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/conflicts"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

const (
	addPrivate = "INSERT INTO options VALUES ('services/db/restrict_private', 'on')"
	listRows   = `SELECT coalesce(group_concat(id, ' '), '') FROM (SELECT id FROM backends UNION ALL SELECT app FROM services
		UNION ALL SELECT id FROM options UNION ALL SELECT id FROM client_rules ORDER BY 1)`
)

// newPOPWithFirstFile starts a POP on a file with these rows.
func newPOPWithFirstFile(t *testing.T, name string, now func() int64, rows ...string) *pop {
	p := &pop{Store: openStore(t, newPath(t)), t: t, life: Life{Node: name}, now: now, history: true}
	raw(t, p.path, rows...)
	p.begin()
	p.takeLocalChanges()
	return p
}

// firstPull returns all records of a POP, as its first peer gets them.
func (p *pop) firstPull() crdt.Delta {
	d, _, err := p.Since(p.t.Context(), crdt.VersionVector{}, 1<<20)
	if err != nil {
		p.t.Fatal(err)
	}
	d.Atomic, d.MayBeOfOtherMesh, d.Unrelated = true, true, must(p.Heads(p.t.Context()))
	return d
}

// meetInEachOrder lets two unrelated POPs meet. The POP that pulls first must have the wanted rows at once.
func meetInEachOrder(t *testing.T, start func(t *testing.T) (mesh, other *pop), check func(*pop)) {
	for _, order := range []string{"mesh first", "other first", "both at once"} {
		t.Run(order, func(t *testing.T) {
			a, b := start(t)
			if order == "other first" {
				a, b = b, a
			}
			ofA := a.firstPull()
			must(a.Apply(t.Context(), b.life.Node, b.firstPull()))
			check(a)
			if order != "both at once" {
				ofA.Records, ofA.Ranges = a.firstPull().Records, a.firstPull().Ranges
			}
			must(b.Apply(t.Context(), a.life.Node, ofA))
			check(b)
			exchange(a, b)
			exchange(a, b)
			check(a)
			check(b)
			wantEqual(t, a, b)
		})
	}
}

func TestFirstFileAgainstRemovals(t *testing.T) {
	needs.Slow(t)
	guards := []string{addDB, addPrivate, addRule("rule", "db", "NULL")}
	removeGuards := []string{removeDB, "DELETE FROM options", "DELETE FROM client_rules"}
	for name, c := range map[string]struct {
		mesh, file []string // the backends of db beside the guards
		remove     string   // a backend of the mesh, with the guards
		want       string
		marks      string
		notes      int
	}{
		"a removed app stays away":            {mesh: []string{"a"}, file: []string{"a"}, remove: "a", notes: 3},
		"a new backend brings only the rule":  {mesh: []string{"a"}, file: []string{"a", "b"}, remove: "a", want: "b rule", marks: "closed/db", notes: 2},
		"the mesh has the same backend":       {mesh: []string{"a"}, file: []string{"a"}, want: "a", notes: 2},
		"the mesh serves the app without one": {mesh: []string{"a"}, file: []string{"b"}, want: "a b", notes: 2},
	} {
		t.Run(name, func(t *testing.T) {
			start := func(t *testing.T, name string, backends []string) *pop {
				rows := slices.Clone(guards)
				for _, id := range backends {
					rows = append(rows, addBackend(id, "db"))
				}
				return newPOPWithFirstFile(t, name, wall, rows...)
			}
			meetInEachOrder(t, func(t *testing.T) (mesh, other *pop) {
				mesh = start(t, "lisbon", c.mesh)
				mesh.run(append(removeGuards, "DELETE FROM backends WHERE id = '"+c.remove+"'")...)
				return mesh, start(t, "tokyo", c.file) // its name wins the ties between first files
			}, func(p *pop) {
				if got := cell(p.t, p.path, listRows); got != c.want {
					p.t.Fatalf("%s has %q, want %q", p.life.Node, got, c.want)
				}
				if got := cell(p.t, p.path, "SELECT coalesce(group_concat(id), '') FROM default_apps"); got != c.marks {
					p.t.Fatalf("%s has the marks %q, want %q", p.life.Node, got, c.marks)
				}
				notes := slices.DeleteFunc(p.ConflictNotes(time.Now()), func(n conflicts.Note) bool { return !n.IsLostUpdate() })
				if p.life.Node == "tokyo" && len(notes) != c.notes {
					p.t.Fatalf("the new POP has the notes %+v, want %d", notes, c.notes)
				}
			})
		})
	}
}

// TestOptionsOfAnIgnoredServiceAreIgnored: their own tombstones have expired.
func TestOptionsOfAnIgnoredServiceAreIgnored(t *testing.T) {
	const fiveWeeks = 35 * 24 * 3600 * 1000
	mesh := newRecordingPopWithClock(t, newPath(t), "lisbon", func() int64 { return wall() - fiveWeeks })
	mesh.run(addDB, addPrivate)
	mesh.run(removeDB, removeOptions)
	mesh.now = wall
	mesh.confirm()
	image := newPOPWithFirstFile(t, "denver", wall, addDB, addPrivate, "INSERT INTO options VALUES ('services/other/restrict_private', 'on')")
	exchange(image, mesh)
	for _, p := range []*pop{mesh, image} {
		p.wantRows("services/other/restrict_private")
		if got := cell(t, p.path, "SELECT id FROM default_apps"); got != "closed/db" {
			t.Errorf("%s has the mark %q", p.life.Node, got)
		}
	}
}

// TestBackendOfAFirstFileKeepsItsOptions: the backend's tombstone has gone before that of its option.
func TestBackendOfAFirstFileKeepsItsOptions(t *testing.T) {
	needs.Slow(t)
	const option = "INSERT INTO options VALUES ('backends/a/restrict_php', 'unix:/run/php.sock')"
	meetInEachOrder(t, func(t *testing.T) (mesh, other *pop) {
		mesh = newPOPWithFirstFile(t, "lisbon", wall, option)
		mesh.run("DELETE FROM options")
		return mesh, newPOPWithFirstFile(t, "denver", wall, addBackend("a", "site"), option)
	}, func(p *pop) {
		if got := cell(p.t, p.path, listRows); got != "a backends/a/restrict_php" {
			p.t.Fatalf("%s has %q", p.life.Node, got)
		}
	})
}

// TestSiteOfAnotherMeshKeepsItsRoutes: the history of the old mesh has the removal of each of them.
func TestSiteOfAnotherMeshKeepsItsRoutes(t *testing.T) {
	needs.Slow(t)
	const routes = "/ allow=DE\n/public allow=off"
	site := []string{"INSERT INTO services (app, sni) VALUES ('db', 'x.test')", "INSERT INTO options VALUES ('services/db/restrict_routes', '" + routes + "')"}
	for name, firstFile := range map[string][]string{"by commands": nil, "by a first file": site} {
		t.Run(name, func(t *testing.T) {
			meetInEachOrder(t, func(t *testing.T) (mesh, other *pop) {
				now := wall()
				clock := func() int64 { now++; return now }
				mesh, other = newPOPWithFirstFile(t, "old", clock), newPOPWithFirstFile(t, "new", clock, firstFile...)
				if mesh.run(site...); firstFile == nil {
					other.run(site...)
				}
				now += 2 * ownMeshAfter.Milliseconds()
				mesh.run(removeDB, "DELETE FROM options")
				mesh.confirm()
				return mesh, other
			}, func(p *pop) {
				if got := cell(p.t, p.path, "SELECT coalesce((SELECT sni || ' ' || value FROM services, options), '')"); got != "x.test "+routes {
					p.t.Fatalf("%s has %q", p.life.Node, got)
				}
			})
		})
	}
}

// TestOutdatedRowAtANewPOPIsRemoved: the peer is unrelated to that POP, but the row is of its mesh.
func TestOutdatedRowAtANewPOPIsRemoved(t *testing.T) {
	pops := newPOPsWithDB(t, "current", "outdated")
	current, p := pops[0], newRecordingPop(t, newPath(t), "new")
	current.run(removeDB)
	p.now = current.now
	must(p.Apply(t.Context(), "outdated", crdt.Delta{Records: pops[1].firstPull().Records}))
	p.wantDB(true)
	must(p.Apply(t.Context(), "current", current.firstPull()))
	p.wantDB(false)
}

// TestTwoFirstFilesCloseTheirApp: two machines from one script have met each other before the mesh.
func TestTwoFirstFilesCloseTheirApp(t *testing.T) {
	needs.Slow(t)
	meetInEachOrder(t, func(t *testing.T) (mesh, other *pop) {
		mesh = newPOPWithFirstFile(t, "lisbon", wall, addDB)
		mesh.run(removeDB)
		other = newPOPWithFirstFile(t, "denver", wall, addDB, addBackend("a", "db"))
		other.pull(newPOPWithFirstFile(t, "tokyo", wall, addDB, addBackend("b", "db")), 1<<20)
		return mesh, other
	}, func(p *pop) {
		p.wantDB(false)
		if got := cell(p.t, p.path, "SELECT id FROM default_apps"); got != "closed/db" {
			p.t.Fatalf("%s has the mark %q", p.life.Node, got)
		}
	})
}

// TestNewNameOfTheSameMeshRevertsNoRemoval: the row is new to this POP, as that of a cloned disk is, but its sender is not.
func TestNewNameOfTheSameMeshRevertsNoRemoval(t *testing.T) {
	pops := newPOPsWithDB(t, "a", "clone")
	a, clone := pops[0], pops[1]
	clone.run(addPrivate)
	a.run(addPrivate)
	a.run("DELETE FROM options")
	a.confirm()
	if a.pull(clone, 1<<20); cell(t, a.path, listRows) != "db" {
		t.Errorf("the rows are %q", cell(t, a.path, listRows))
	}
}
