package replication

import (
	"context"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
)

// guardWait keeps a new POP from serving while guards are in its quarantine. Any other POP serves by the earlier
// values of these rows, but a new one has none, and would admit all clients.
// A POP does not wait if it has served rows before it reached a peer, or has started with a read-only database.
type guardWait struct {
	isNew  atomic.Bool            // the POP began with an empty disk, and has not served any rows yet
	reason atomic.Pointer[string] // nil unless it waits
}

// newPOPFile returns the name of a file that exists while the POP is new, so that the next process knows it.
func (r *Replication) newPOPFile() string { return r.cfg.Settings.DBPath + ".joining" }

// beginGuardWait finds out whether the POP is new, and whether it has to wait already.
func (r *Replication) beginGuardWait(ctx context.Context) {
	if r.startedEmpty {
		_ = os.WriteFile(r.newPOPFile(), nil, 0o600) // a disk that refuses this stores no rows either
	}
	if _, err := os.Stat(r.newPOPFile()); err == nil || r.startedEmpty {
		r.guardWait.isNew.Store(true)
		r.checkGuards(ctx)
	}
}

// LacksGuards implements tables.Replication.
func (r *Replication) LacksGuards(ctx context.Context) bool {
	return r.guardWait.isNew.Load() && !r.servesRows() && r.checkGuards(ctx)
}

func (r *Replication) servesRows() bool { return r.routesAnything() && len(r.Waiting()) == 0 }

// checkGuards reports whether a guard is in quarantine. If so, the POP waits until awaitGuards has published it.
func (r *Replication) checkGuards(ctx context.Context) bool {
	held, err := r.db.Store.Quarantine(ctx)
	if err != nil {
		return r.guardWait.reason.Load() != nil
	}
	i := slices.IndexFunc(held, isGuard)
	if i >= 0 {
		r.guardWait.reason.Store(new("a row that may restrict access is in quarantine, because it is dated in the future: " + shortName(held[i].Key)))
	}
	return i >= 0
}

// isGuard reports whether a row can keep clients out. A service does so by its addresses. A backend does so by its app,
// because the default listener serves a backend that has none.
func isGuard(h sqlite.Held) bool {
	if h.Key.Table == sqlite.Options.Name {
		_, _, option := schema.CutOptionID(rowName(h.Key))
		return schema.Restricts(option)
	}
	return h.Key.Table == sqlite.Services.Name || h.Key.Table == sqlite.ClientRules.Name || h.MovesBackend
}

// AwaitedGuards returns a reason while a new POP waits for guards in its quarantine.
func (r *Replication) AwaitedGuards() []string {
	if reason := r.guardWait.reason.Load(); reason != nil && r.guardWait.isNew.Load() {
		return []string{*reason}
	}
	return nil
}

// awaitGuards ends the wait when the snapshot has the guards. It returns when the POP is no longer new, or ctx ends.
func (r *Replication) awaitGuards(ctx context.Context) {
	w := &r.guardWait
	for w.isNew.Load() && loops.Sleep(ctx, loops.UntilTick(time.Second)) {
		switch reason := w.reason.Load(); {
		case r.servesRows():
			w.isNew.Store(false)
			_ = os.Remove(r.newPOPFile()) // if it stays, the next start tries again
		case reason == nil:
		case r.checkGuards(ctx):
			r.followMajority(ctx)
		case r.db.Loader.Refresh(ctx) == nil:
			w.reason.CompareAndSwap(reason, nil) // unless further guards have arrived
		}
	}
}
