package admin

import (
	"fmt"
	"slices"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/admin/effects"
	"github.com/edgeproxy/edgeproxy/node/internal/admin/meshfile"
)

// keepDeployed keeps the backends that a deploy has chosen, if a file from before the deploy would remove or drain them.
// It returns a sentence for each such app.
func keepDeployed(plan *meshfile.Plan, change effects.Change) (notes []string) {
	var apps []string
	for _, d := range plan.Differences() {
		if found := mesh.BackendsNamedOrLeftOut(change.Before, d.Name); d.Section == sqlite.Backends.Name && len(found) > 0 {
			apps = append(apps, found[0].App)
		}
	}
	slices.Sort(apps)
	for _, app := range slices.Compact(apps) {
		if kept := backendsToKeep(plan, rowsOfApp(change.Before, app), rowsOfApp(change.After, app)); kept != nil {
			plan.KeepServing(kept)
			notes = append(notes, fmt.Sprintf(`app %s keeps %s in service, because the file would leave only drained backends in their place; `+
				`"edgeproxy deploy" chooses which ones serve, and --force applies the file as it is`, app, human.List(kept, 5)))
		}
	}
	return notes
}

// backendsToKeep returns the serving backends that a file must not remove or drain. That is so if it would leave their
// machine or their app only with backends that a deploy may have replaced: drained ones, which the file does not drain itself.
func backendsToKeep(plan *meshfile.Plan, before, after appRows) (ids []string) {
	isReplaced := func(b *mesh.Backend) bool {
		old := before.get(b.ID)
		return old != nil && old.Draining && b.Draining && !plan.Drains(b.ID)
	}
	hasOnlyReplaced := func(rows appRows) bool {
		return slices.ContainsFunc(rows, isReplaced) && !slices.ContainsFunc(rows, serves)
	}
	if !slices.ContainsFunc(after, isReplaced) {
		return nil
	}
	for _, b := range before {
		left := after.get(b.ID)
		isEnded := serves(b) && (left == nil || left.Draining)
		if !isEnded {
			continue
		}
		isElsewhere := func(other *mesh.Backend) bool { return machineOf(other) != machineOf(b) }
		if hasOnlyReplaced(after) || hasOnlyReplaced(slices.DeleteFunc(slices.Clone(after), isElsewhere)) {
			ids = append(ids, b.ID)
		}
	}
	return ids
}

func machineOf(b *mesh.Backend) api.Machine {
	return api.ReleaseBackend{Addr: b.HostPort(), POP: b.At}.Machine()
}
