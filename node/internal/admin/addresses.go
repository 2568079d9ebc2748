package admin

import (
	"fmt"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
	"github.com/edgeproxy/edgeproxy/node/internal/status/warnings"
	"github.com/edgeproxy/edgeproxy/node/internal/tables"
)

// normalizePOP checks a region that a patch gives as the POP, and makes it the default region of a new backend.
func normalizePOP(set *api.Patch, create bool) error {
	if set.POP == nil || !mesh.ReachIsRegion(*set.POP) {
		return nil
	}
	pop, err := mesh.ParseReach(*set.POP)
	if err != nil {
		return &mesh.FieldError{Field: "pop", Message: err.Error()}
	}
	if set.POP = &pop; create && set.Region == nil {
		set.Region = new(string(mesh.ReachRegion(pop)))
	}
	return nil
}

// isElsewhere reports whether the address in a patch is meant for other POPs, so that this one cannot judge it.
func (a *Admin) isElsewhere(id string, set api.Patch) bool {
	snap := a.router.Snapshot()
	if set.POP != nil {
		return *set.POP != "" && !mesh.Reaches(*set.POP, snap.Self.Node, snap.Self.Region)
	}
	old, ok := mesh.SampleBackend(snap, id)
	return ok && !old.Deleted && mesh.ReachIsRegion(old.Through)
}

// checkAddress is Backend.CheckAddress for a patch whose options are written. It reads them from tx, because the
// snapshot lacks invalid ones. An ignored spread does not stop other changes, such as a drain.
func checkAddress(tx *sqlite.Tx, next mesh.Backend, set api.Patch) error {
	at, err := tables.StoredPOP(tx, next.ID)
	if err != nil {
		return err
	}
	next.At = at
	row, found, err := tx.Get(sqlite.Options, schema.OptionID(sqlite.Backends.Name, next.ID, "spread"))
	if err != nil {
		return err
	}
	if found && (changesEndpoint(set) || set.Spread != nil) {
		_ = mesh.Tables.Get(sqlite.Backends.Name).Option("spread").Field.Read(&next, row[1]) // an invalid value means off
	}
	return next.CheckAddress()
}

// noRowError returns the error for a change of an id that has no row.
func (a *Admin) noRowError(id string) error {
	b, ok := a.router.Snapshot().Backend(id)
	if !ok || b.Row == "" {
		return api.NotFound("backend", id)
	}
	const text = "%w: %s is a replica, and has no row of its own; to change all replicas, name the backend %s\n" +
		"to take this one out: %s\nto put it back: edgeproxy backend remove %s"
	return fmt.Errorf(text, api.ErrConflict, id, b.Row, warnings.TakeOutCommand(b), shellescape.Quote(id))
}

// addAddressAdvice says if the backend seems to need --pop with a region, or --spread.
func (a *Admin) addAddressAdvice(v *api.Backend) {
	if a.cfg.IsShared != nil && len(a.regionCodes()) > 1 {
		v.Warnings = append(v.Warnings, warnings.RegionAdvice(a.router.Snapshot(), v.ID, a.cfg.IsShared)...)
	}
	for _, w := range warnings.SpreadAdvice(a.cfg.HostNames.Unspread()) {
		if w.Subject == v.ID {
			v.Notes = append(v.Notes, w.Text+": "+w.Command)
		}
	}
}
