package defaultapps

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
)

// Source is one state of the routing database.
type Source interface {
	Rows(t sqlite.Table) ([][]any, error)
}

// State has the apps of a mesh with their marks.
type State struct {
	services *mesh.Snapshot   // without backends and marks
	apps     map[string]bool  // those that have a backend or a service, or that a service leads to
	marks    map[string][]any // the rows of default_apps, by id
}

// Read returns the state of a source.
func Read(from Source) (State, error) { return Keeper{}.Read(from) }

// Read returns the state of a source. It does not parse the routes that k.Current has.
func (k Keeper) Read(from Source) (State, error) { return k.readWithout(from, "") }

func (k Keeper) readWithout(from Source, backend string) (s State, err error) {
	var rows mesh.Rows
	var marks [][]any
	for into, table := range map[*[][]any]sqlite.Table{&rows.Services: sqlite.Services, &rows.ServiceCerts: sqlite.ServiceCerts,
		&rows.ServiceOpts: sqlite.ServiceOptions, &rows.NamedOptions: sqlite.Options, &marks: sqlite.DefaultApps} {
		if *into, err = from.Rows(table); err != nil {
			return s, err
		}
	}
	current := cmp.Or(k.Current, new(mesh.Snapshot))
	s = State{services: current.WithRows(rows, nil), apps: map[string]bool{}, marks: map[string][]any{}}
	for _, row := range marks {
		if id, isText := row[0].(string); isText {
			s.marks[id] = row
		}
	}
	apps, err := backendApps(from, backend)
	for i := range s.services.Services {
		apps = append(apps, s.services.Services[i].App)
	}
	return s.with(slices.AppendSeq(slices.AppendSeq(apps, maps.Keys(s.services.Sites)), maps.Keys(s.services.NamedBy))), err
}

// backendApps returns the apps of the backends that are not deleted. In a transaction, it leaves out the backend except.
func backendApps(from Source, except string) (apps []string, err error) {
	if tx, ok := from.(*sqlite.Tx); ok {
		return tx.BackendApps(except)
	}
	rows, err := from.Rows(sqlite.Backends)
	for _, row := range rows {
		if b, _ := mesh.ParseBackend(row); !b.Deleted { // the fields that are valid
			apps = append(apps, b.App)
		}
	}
	return apps, err
}

// with returns the state with further apps. It leaves out invalid names, which no POP serves.
func (s State) with(apps []string) State {
	s.apps = maps.Clone(s.apps)
	for _, app := range apps {
		if CheckName(app) == nil {
			s.apps[app] = true
		}
	}
	return s
}

// CheckName returns an error if no backend can have this app.
func CheckName(app string) error {
	table := mesh.Tables.Get(sqlite.Backends.Name)
	return table.Columns[table.Index("app")].Field.Check(app)
}

func (s State) has(id string) bool { return s.marks[id] != nil }

// onlyApp returns the app of the default listener if the mesh has no other app, and no mark of one.
func (s State) onlyApp() (app string, ok bool) {
	if len(s.apps) != 1 {
		return "", false
	}
	app = slices.Collect(maps.Keys(s.apps))[0]
	return app, s.Serves(app) && (len(s.marks) == 0 || len(s.marks) == 1 && s.has(mesh.MarkServed+app))
}

// isInvalid reports whether a row that this POP cannot use closes an app.
func (s State) isInvalid(app string) bool {
	return s.services.Closed[app] != "" && !s.services.Service(app).Private
}

// isAlone reports whether the mesh has had no other apps than this one, and those of its --to and --fallback.
func (s State) isAlone(app string) bool {
	isOwn := func(other string) bool { return other == app || app != "" && s.services.NamedBy[other] == app }
	for other := range s.apps {
		if !isOwn(other) {
			return false
		}
	}
	for id := range s.marks {
		if other, isServed := strings.CutPrefix(id, mesh.MarkServed); !isServed || !isOwn(other) {
			return false
		}
	}
	return true
}

// admits reports whether neither a service nor a mark keeps an app from the default listener.
func (s State) admits(app string) bool {
	return dispatch.AtDefault(s.services, "", app) && !s.has(mesh.MarkClosed+app)
}

// Serves reports whether the default listener serves an app, or does so again when its backends return.
func (s State) Serves(app string) bool {
	return s.admits(app) && (s.apps[app] || s.has(mesh.MarkServed+app))
}

// Served returns the apps for which Serves is true, sorted.
func (s State) Served() []string {
	apps := slices.Collect(maps.Keys(s.apps))
	for id := range s.marks {
		if app, ok := strings.CutPrefix(id, mesh.MarkServed); ok && !s.apps[app] {
			apps = append(apps, app)
		}
	}
	slices.Sort(apps)
	return slices.DeleteFunc(apps, func(app string) bool { return !s.Serves(app) })
}

// NeedsList reports whether a file must list the result of Served, so that a new mesh serves the same apps. It need
// not if the mesh is empty, if services keep all apps from the default listener, or if that serves the only app.
func (s State) NeedsList() bool {
	served := s.Served()
	possible := slices.DeleteFunc(slices.Collect(maps.Keys(s.apps)), func(app string) bool { return s.Obstacle(app) != "" })
	servesOnlyApp := len(s.apps) == 1 && slices.Equal(served, possible)
	return len(s.apps) > 0 && len(served)+len(possible) > 0 && !servesOnlyApp
}

// Obstacle returns the setting that keeps an app from the default listener whatever its marks are, or "".
func (s State) Obstacle(app string) string {
	switch snap := s.services; {
	case dispatch.AtDefault(snap, "", app):
		return ""
	case snap.Closed[app] != "":
		return snap.Closed[app]
	case len(snap.Service(app).Listen) > 0:
		return "it has a listener of its own (--listen)"
	case snap.Service(app).ReplayFrom != "":
		return "it is the target of replays (--replay-from)"
	case snap.NamedBy[app] != "":
		return "the service " + snap.NamedBy[app] + " sends it clients (--to or --fallback)"
	}
	return "it has routes, or is their target (--routed)"
}
