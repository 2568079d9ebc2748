package replication

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"

	"github.com/edgeproxy/edgeproxy/geo/steering"
	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// These reasons for the wait are routine.
var (
	errSeedsUnchecked = errors.New("still trying the addresses of the setting join")
	errStateAwaited   = errors.New("waiting for the latest rows and the known POPs of another POP")
)

// seedWait keeps an empty POP from getting ready while its seeds may lead to POPs with rows. A platform ends an old
// POP for each new one that is ready, so the last copy of the rows would be lost.
type seedWait struct {
	file      string // exists during the wait, so that the next process continues it
	continued bool   // the file was there at the start

	mu         sync.Mutex
	over       bool
	lastLogged string
}

func (r *Replication) newSeedWait() *seedWait {
	w := &seedWait{file: r.cfg.Settings.DBPath + ".unjoined"}
	_, err := os.Stat(w.file)
	w.continued = err == nil
	w.over = !r.startedEmpty && !w.continued
	return w
}

// Unjoined returns a reason while this POP has no rows, and its seeds may lead to POPs that have some. Once it
// has returned "", it always does. After an upgrade it only continues a wait of the old process.
func (r *Replication) Unjoined(upgraded bool) string {
	w := r.seedWait
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.over || upgraded && !w.continued {
		return ""
	}
	hasWaited := w.continued || w.lastLogged != ""
	err := r.unjoinedError(hasWaited)
	switch {
	case err == nil:
		if w.over = true; hasWaited {
			_ = os.Remove(w.file) // if it stays, the next process checks its seeds again
			r.log.Info().Msg("no longer waiting for the rows of the mesh")
		}
		return ""
	case errors.Is(err, errSeedsUnchecked), errors.Is(err, errStateAwaited), errors.Is(err, errStreamAwaited):
		return err.Error()
	case err.Error() != w.lastLogged:
		w.lastLogged = err.Error()
		_ = os.WriteFile(w.file, nil, 0o600) // without it, a restart still waits if the POP is empty
		r.log.Warn().Err(err).Msg("not ready: this POP has no rows, and has not joined the mesh")
	}
	return fmt.Sprintf("this POP has no rows, and has not joined the mesh: %v; correct this first, unless no POP has rows yet: then add a service or a backend here", err)
}

// unjoinedError returns why the wait goes on, or nil.
func (r *Replication) unjoinedError(hasWaited bool) error {
	if len(r.cfg.Settings.Join) == 0 {
		return nil
	}
	hasRows := r.hasOperatorRows() // read first: the peer that has sent them is connected by then
	// The first sync may have ended before this POP reached a peer. After a complete state, no further peer is asked.
	if _, hasComplete := r.stateTransfer.progress(); !hasComplete && r.awaitedPeer() != "" {
		return errStateAwaited
	}
	if hasRows {
		return nil
	}
	if r.Membership.pool == nil {
		return errSeedsUnchecked
	}
	checked, refused, unreached := r.Membership.pool.Unjoined()
	pops, isEphemeral := r.buildPOPs(r.Membership.Members()), r.cfg.Settings.Ephemeral // with all members that the check has seen
	unreachable := r.unreachableError(r.streams.Peers())
	serving := slices.IndexFunc(pops.Alive, isServing)
	switch {
	case r.hasRowsOfServingPOP(pops):
		return nil
	case !checked:
		return errSeedsUnchecked
	case refused != nil:
		return refused
	case unreachable != nil:
		return unreachable
	case unreached != nil && isEphemeral:
		return unreached
	case serving >= 0 && (isEphemeral || hasWaited):
		return fmt.Errorf("the rows of %s have not arrived (is the port of its sync_addr open?)", pops.Alive[serving].Name)
	}
	return nil
}

// isServing reports whether a POP is known to have ended its own wait.
func isServing(p poplist.POP) bool {
	return p.Alive && p.State != steering.Starting && p.State != steering.Stopping
}

func (r *Replication) hasRowsOfServingPOP(pops *poplist.List) bool {
	heads := r.streams.Heads()
	return slices.ContainsFunc(r.streams.Peers(), func(stream gossip.PeerStatus) bool {
		p, _ := pops.Get(stream.Node)
		return stream.Connected && isServing(p) && heads.Covers(stream.Heads)
	})
}

// hasOperatorRows reports whether there is a service, or a backend that has not registered itself. An agent
// registers at any POP that it finds, so its row does not show that this is the right mesh.
func (r *Replication) hasOperatorRows() bool {
	snap := r.db.Router.Snapshot()
	isStatic := func(b mesh.Backend) bool { return b.Registration == nil }
	return len(snap.Services) > 0 || snap.Backends.Len() > snap.Backends.Where(mesh.Registered).Len() || slices.ContainsFunc(snap.Left, isStatic)
}
