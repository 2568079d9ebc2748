package replication

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/gossip/membership"
	"github.com/edgeproxy/edgeproxy/gossip/peers"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/rs/zerolog"
)

// maxFailing is the longest time that the membership needs to notice that a POP has died.
const maxFailing = time.Minute

// forgetter removes POPs that do not come back from the mesh. It is safe for concurrent use.
type forgetter struct {
	Self    string // name of this POP
	Store   *sqlite.Store
	Router  *route.Router
	Peers   *peers.Known
	Keys    *peers.Keys
	Streams *gossip.Replicator
	Log     zerolog.Logger

	dying sync.Map // names of POPs that seemed to be alive when they were forgotten, and when that was
}

// Forget removes POPs: all of them, or none if it returns an error. Its errors are for clients
// of the API.
func (f *forgetter) Forget(ctx context.Context, pool *membership.Pool, names []string) error {
	members := pool.Members()
	for _, name := range names {
		if err := f.check(members, name); err != nil {
			return err
		}
	}
	if err := f.Store.Write(ctx, func(tx *sqlite.Tx) error { return f.deleteRows(tx, names) }); err != nil {
		return fmt.Errorf("%w: %w", api.ErrUnavailable, err)
	}
	var broadcasts sync.WaitGroup
	for _, name := range names {
		f.Keys.Forget(name)
		broadcasts.Go(func() {
			if errors.Is(pool.Forget(name), membership.ErrAlive) {
				f.dying.Store(name, time.Now())
			}
		})
	}
	broadcasts.Wait()
	for _, name := range names {
		if err := f.Peers.Remove(name); err != nil { // Update tries it again
			f.Log.Error().Err(err).Msg("cannot save the list of known POPs")
		}
		f.Log.Info().Str("peer", name).Msg("POP forgotten: removed from the list of known POPs")
	}
	return nil
}

// check returns an error if a POP cannot be forgotten.
func (f *forgetter) check(members []membership.Member, name string) error {
	i := slices.IndexFunc(members, func(x membership.Member) bool { return x.Name == name })
	isRemembered := f.Peers.Contains(name) || f.Keys.Contains(name) || slices.Contains(f.Peers.Lost(), name) // only one of these may be left
	switch {
	case name == f.Self:
		return fmt.Errorf("%w: %s is this POP itself: use \"edgeproxy pop leave\" to remove it from the mesh", api.ErrConflict, name)
	case i < 0 && !isRemembered:
		return api.NotFound("POP", name)
	case i >= 0 && isRunning(members[i]) && f.Streams.Heard(name):
		// A live member that is not heard has died a moment ago, or is another machine that uses
		// the name and is refused.
		return fmt.Errorf("%w: cannot forget POP %s: %w: stop that POP first", api.ErrConflict, name, membership.ErrAlive)
	}
	return nil
}

func isRunning(x membership.Member) bool {
	return x.Status == membership.StatusAlive || x.Status == membership.StatusLeaving
}

// deleteRows deletes the rows about POPs.
func (f *forgetter) deleteRows(tx *sqlite.Tx, names []string) error {
	for _, name := range names {
		for _, table := range []sqlite.Table{sqlite.PopKeys, sqlite.WGPops, sqlite.PopStatus, sqlite.PopMaintenance, sqlite.EphemeralPOPs} {
			if _, err := tx.Delete(table, name); err != nil {
				return err
			}
		}
	}
	for k := range f.Router.Snapshot().Certs.AllCopies() { // a new machine of that name cannot read them
		if !slices.Contains(names, k.POP) {
			continue
		}
		if _, err := tx.Delete(sqlite.CertKeys, k.ID()); err != nil {
			return err
		}
	}
	return nil
}

// IsDying reports whether a POP was forgotten before the membership has noticed its death.
func (f *forgetter) IsDying(name string) bool {
	_, waits := f.dying.Load(name)
	return waits && !f.Streams.Heard(name)
}

// ForgetDead removes the members that have died since they were forgotten. Call it after each change
// of the membership.
func (f *forgetter) ForgetDead(pool *membership.Pool, members []membership.Member, now time.Time) {
	for key, since := range f.dying.Range {
		name := key.(string)
		i := slices.IndexFunc(members, func(x membership.Member) bool { return x.Name == name })
		isDead := i < 0 // another POP has removed the member
		if !isDead && members[i].Status != membership.StatusAlive {
			isDead = pool.Forget(name) == nil
		}
		if isDead {
			_ = f.Peers.Remove(name) // Update tries it again, and its error is logged
		}
		if isDead || now.Sub(since.(time.Time)) > maxFailing {
			f.dying.Delete(name)
		}
	}
}

// Follow stops waiting for the POPs that were forgotten by command on another POP, which the deletion of
// their keys shows.
func (f *forgetter) Follow(pool *membership.Pool) {
	for _, name := range f.Keys.TakeForgotten() {
		alive := func(x membership.Member) bool { return x.Name == name && isRunning(x) }
		if name == f.Self {
			continue
		}
		if slices.ContainsFunc(pool.Members(), alive) {
			if !f.Streams.Heard(name) { // it has died a moment ago
				f.dying.Store(name, time.Now())
			}
			continue
		}
		if err := f.Peers.Remove(name); err != nil {
			f.Log.Error().Err(err).Msg("cannot save the list of known POPs")
		}
	}
}
