package losses

import (
	"slices"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/history"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// columns has the columns that can take a backend out of service, by the reason that the router then gives.
var columns = map[route.Exclusion][]string{
	route.Unhealthy: {"healthy"},
	route.Deleted:   {"deleted"},
	route.Draining:  {"draining"},
	route.Down:      {"wg_ip", "port", "pop", "health_check", "proxy_protocol", "value"}, // of one of tlsOptions
	gone:            {"app"},
}

// tlsOptions are the options of a backend that can make its handshakes fail.
var tlsOptions = []string{"restrict_tls_name", "restrict_trust"}

// rowChange is the change of one row.
type rowChange struct {
	*history.Row
	change history.Change // without its rows
	option *schema.Column // for a row of directions
	order  int            // 0 for the latest change
}

// recentRows has the changes of the rows of backends and of services, the latest first.
type recentRows struct {
	byBackend, byApp, directions map[string][]rowChange
	invalid                      map[string]bool // ids of the backends whose rows are ignored now
}

// newRecentRows indexes changes, which are sorted with the latest first.
func newRecentRows(changes []history.Change, snap *mesh.Snapshot) *recentRows {
	all := &recentRows{map[string][]rowChange{}, map[string][]rowChange{}, map[string][]rowChange{}, map[string]bool{}}
	for order, c := range changes {
		rows := c.Rows
		c.Rows = nil
		for i := range slices.Backward(rows) {
			switch key, _ := rows[i].Key.Any().(string); rows[i].Table {
			case sqlite.Services.Name:
				all.byApp[key] = append(all.byApp[key], rowChange{&rows[i], c, nil, order})
			case sqlite.Options.Name:
				if table, owner, name := schema.CutOptionID(key); table == sqlite.Services.Name && slices.Contains(Directions, name) {
					all.directions[owner] = append(all.directions[owner], rowChange{&rows[i], c, mesh.Tables.Get(table).Option(name), order})
				} else if table == sqlite.Backends.Name && slices.Contains(tlsOptions, name) {
					all.byBackend[owner] = append(all.byBackend[owner], rowChange{&rows[i], c, nil, order})
				}
			case sqlite.Backends.Name, sqlite.BackendOptions.Name, sqlite.BackendPops.Name:
				all.byBackend[key] = append(all.byBackend[key], rowChange{&rows[i], c, nil, order})
			}
		}
	}
	for _, p := range snap.Problems {
		all.invalid[p.ID] = all.invalid[p.ID] || p.Table == sqlite.Backends.Name && !p.Part
	}
	return all
}

// causeOf returns the changes that must be undone to bring a backend back. It returns nil if the history
// does not have them, or not yet.
func (all *recentRows) causeOf(b *backend) (cause []history.Change) {
	rows, wanted := all.byBackend[b.row], 1
	if b.why == route.Down {
		rows, wanted = slices.Concat(rows, all.byApp[b.app]), b.edits
		slices.SortStableFunc(rows, func(x, y rowChange) int { return x.order - y.order })
	}
	for _, r := range rows {
		if r.Table == sqlite.Backends.Name && !r.Existed { // undoing this would delete the backend
			return slices.DeleteFunc(cause, func(c history.Change) bool { return c.ID == r.change.ID })
		}
		if cause == nil && restores(r.Row, b) { // the change after this one is not in the history yet
			return nil
		}
		if len(cause) < wanted && all.excludes(r.Row, b) && (cause == nil || cause[len(cause)-1].ID != r.change.ID) {
			cause = append(cause, r.change)
		}
	}
	return cause
}

// excludes reports whether the change of a row leads to the reason for which a backend does not serve.
func (all *recentRows) excludes(r *history.Row, b *backend) bool {
	if b.why == gone && r.Table == sqlite.Backends.Name && (!r.Exists || all.invalid[b.row]) {
		return true
	}
	return slices.ContainsFunc(r.Cells, func(c history.Cell) bool {
		return slices.Contains(columns[b.why], c.Column) && !putsInService(c, b.app)
	})
}

// restores reports whether the change of a row ends the reason for which a backend does not serve.
func restores(r *history.Row, b *backend) bool {
	return r.Exists && slices.ContainsFunc(r.Cells, func(c history.Cell) bool {
		return slices.Contains(columns[b.why], c.Column) && putsInService(c, b.app)
	})
}

// putsInService reports whether the new value of a cell lets a backend serve the app.
func putsInService(c history.Cell, app string) bool {
	switch c.Column {
	case "healthy":
		return c.New == crdt.IntValue(1) || c.New == crdt.Value{}
	case "deleted", "draining":
		return c.New == crdt.IntValue(0) || c.New == crdt.Value{}
	}
	return c.Column == "app" && c.New == crdt.TextValue(app)
}

// removedOnPurpose reports whether an app has neither a backend nor a service any more. It returns false if
// SQL has removed the backends of all apps, as a statement without WHERE does.
func removedOnPurpose(snap *mesh.Snapshot, app string, cause []history.Change) bool {
	exists := func(b *mesh.Backend) bool { return !b.Deleted }
	if mesh.Any(snap.OfApp(app), exists) {
		return false
	}
	otherApps := mesh.Any(snap.Where(mesh.Existing), exists)
	if slices.ContainsFunc(snap.Services, func(s mesh.Service) bool { return s.App == app }) {
		return false
	}
	bySQL := cause[0].Author.Via == history.ViaSQL
	return !bySQL || otherApps && len(snap.Problems) == 0
}

// areDeploys reports whether deploys have made all these changes. A deploy may choose fewer backends than it drains.
func areDeploys(changes []history.Change) bool {
	return !slices.ContainsFunc(changes, func(c history.Change) bool { return c.Author.Via != history.ViaDeploy })
}
