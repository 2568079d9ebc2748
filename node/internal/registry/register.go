package registry

import (
	"context"
	"fmt"
	"net/netip"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/history"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/backendrows"
)

// Register writes a registration. For an existing backend it changes only the fields that
// are given. healthy, deleted and draining belong to the operator, so agents never set
// them.
func (r *Registry) Register(ctx context.Context, set api.Registration) error {
	columns, options, err := set.Columns()
	if err != nil {
		return err
	}
	if set.ID == nil {
		return &mesh.FieldError{Field: "id", Message: "is missing; name the backend"}
	}
	id := *set.ID
	now := heartbeat{at: r.replication.Now(), failing: set.Failing}
	err = r.cfg.Write(byPOP(ctx), func(tx *sqlite.Tx) error {
		row, exists, err := tx.Get(sqlite.Backends, id)
		if err != nil {
			return err
		}
		_, registered, err := tx.Get(sqlite.Registrations, id)
		if err != nil {
			return err
		}
		if !registered { // not known to this POP, at least
			if err := r.replication.Incomplete(); err != nil {
				return err
			}
		}
		registration := r.columns(now)
		switch {
		case exists && !registered:
			return fmt.Errorf("%w: %s is static, as an operator wrote it: choose another id, or remove it first (edgeproxy backend remove)", api.ErrExists, id)
		case !exists:
			if err := backendrows.CheckNewID(id); err != nil {
				return err
			}
			if set.Region == nil && set.App != nil {
				columns["region"] = string(r.router.Snapshot().Self.Region)
			}
			if columns, options, err = backendrows.WithDefaults(tx, columns, options); err != nil {
				return err
			}
		}
		before, _ := mesh.ParseBackend(row)
		b, err := backendrows.Parse(id, row, columns, options)
		if err != nil {
			return err
		}
		if b.Host != "" {
			return &mesh.FieldError{Field: "ip", Message: fmt.Sprintf("%q is not an IP address; only an operator can give a backend a host name", b.Host)}
		}
		if newest := r.newestRegistrations(r.router.Snapshot())[b.Addr]; b.Addr != before.Addr || newest.Backend != id { // it is the newest there
			registration["registered_ms"] = now.at.UnixMilli()
		}
		if set.OwnAppOnly && sharesAddr(r.router.Snapshot(), b) {
			registration["registered_ms"] = nil // a registration without a time replaces no other one
		}
		if !exists && set.App == nil {
			return &mesh.FieldError{Field: "app", Message: "is missing; name the app that the backend serves, \"\" for one of POPs that serve every backend"}
		}
		if reason := r.cfg.LoopGuard.AgentRefusal(r.router.Snapshot().Services, b.Addr); reason != "" {
			return &mesh.FieldError{Field: "ip", Message: reason}
		}
		if err := backendrows.Put(tx, id, columns, options); err != nil {
			return err
		}
		return tx.Put(sqlite.Registrations, id, registration)
	})
	if err != nil {
		return err
	}
	r.cfg.Counts.Registrations.Add(1)
	r.mu.Lock()
	if old, ok := r.heartbeats[id]; !ok || !old.at.After(now.at) {
		r.heartbeats[id] = now
	}
	r.mu.Unlock()
	if r.loader.Unexpire(id) {
		return r.refreshSnapshot(ctx)
	}
	return nil
}

// sharesAddr reports whether a backend of another app has registered at the address of b.
func sharesAddr(snap *mesh.Snapshot, b mesh.Backend) bool {
	for other := range snap.All() {
		if other.Addr == b.Addr && other.App != b.App && other.Registration != nil {
			return true
		}
	}
	return false
}

// Unregister deletes a registered backend if it has the address at, or any address if at is the zero
// value. It returns api.ErrNotFound or api.ErrConflict otherwise.
func Unregister(tx *sqlite.Tx, id string, at netip.AddrPort) error {
	row, exists, err := tx.Get(sqlite.Backends, id)
	if err != nil {
		return err
	}
	_, registered, err := tx.Get(sqlite.Registrations, id)
	switch {
	case err != nil:
		return err
	case !exists:
		return api.NotFound("backend", id)
	case !registered:
		return fmt.Errorf("%w: %s is static, as an operator wrote it", api.ErrConflict, id)
	}
	if b, err := mesh.ParseBackend(row); at.IsValid() && (err != nil || b.Addr != netip.AddrPortFrom(at.Addr().Unmap(), at.Port())) { // IPv4-mapped addresses are stored as IPv4
		return fmt.Errorf("%w: %s is registered at another address, %s", api.ErrConflict, id, b.Addr)
	}
	return backendrows.Delete(tx, id)
}

// byPOP returns a context for changes that are not an operator's, for the history.
func byPOP(ctx context.Context) context.Context {
	return history.WithAuthor(ctx, history.Author{Via: history.ViaPOP})
}
