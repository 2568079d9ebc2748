package replication

import (
	"context"
	"errors"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// sender sends records to the other POPs.
type sender interface {
	// Publish sends new records.
	Publish(d crdt.Delta)
	// Replaced is called when the database has other content than before.
	Replaced()
}

// unsent is the reason why local changes are not sent.
type unsent struct {
	reason string // "" if they are sent
	byDisk bool   // it is a problem with the disk or the database
}

// TakeLocalChanges makes records of the rows that other programs have written, and sends
// them. It returns true if there were any.
func (r *records) TakeLocalChanges(ctx context.Context, to sender) (bool, error) {
	r.sending <- struct{}{}
	defer func() { <-r.sending }()
	if started, reopened := r.store.Rebegun(); reopened {
		r.LogStart(started)
		if started.TriggersRestored {
			r.AddRepair("database triggers were missing or changed, and were put back")
		}
		to.Replaced()
	}
	found := false
	for {
		d, err := r.store.Fold(ctx)
		if len(d.Ranges) == 0 || err != nil {
			r.setUnsent(ctx, err)
			return found, err
		}
		found = true
		to.Publish(d)
	}
}

// setUnsent records why local changes are not sent, or nil if they are.
func (r *records) setUnsent(ctx context.Context, err error) {
	if ctx.Err() != nil {
		return
	}
	var next unsent
	if err != nil {
		next = unsent{"changes made on this POP are saved, but not sent yet: " + err.Error(), !errors.Is(err, sqlite.ErrUntimed)}
	}
	switch old := r.unsent.Swap(&next); {
	case old == nil && err == nil, old != nil && old.reason == next.reason:
	case err == nil:
		r.log.Info().Msg("sending local changes to other POPs works again")
	case !next.byDisk:
		r.log.Info().Err(err).Msg("changes made on this POP are saved, but not sent yet to the other POPs")
	default:
		r.log.Error().Err(err).Msg("changes made on this POP are saved, but not sent yet to the other POPs")
	}
}

// Unsent returns why local changes are not sent, or "" if they are.
func (r *records) Unsent() string {
	if u := r.unsent.Load(); u != nil {
		return u.reason
	}
	return ""
}

// DiskProblem returns the problem with the disk or the database that prevents sending local
// changes, or "".
func (r *records) DiskProblem() string {
	if u := r.unsent.Load(); u != nil && u.byDisk {
		return u.reason
	}
	return ""
}

// AwaitReceived waits until every connected POP has received what this POP, self, has written so far.
// If ctx ends earlier, it returns a POP that has not.
func (r *records) AwaitReceived(ctx context.Context, self string, streams *gossip.Replicator) (lacking string, err error) {
	heads, err := r.store.Heads(ctx)
	if err != nil {
		return "", err
	}
	for {
		if lacking = peerLacking(streams.Peers(), self, heads); lacking == "" {
			return "", nil
		}
		if !loops.Sleep(ctx, 20*time.Millisecond) {
			return lacking, nil
		}
	}
}

// peerLacking returns a connected POP that lacks writes of the POP self up to heads, or "" if there is
// none.
func peerLacking(peers []gossip.PeerStatus, self string, heads crdt.VersionVector) string {
	for _, p := range peers {
		for origin, seq := range heads {
			if origin.Node == self && p.Connected && p.Heads[origin] < seq {
				return p.Node
			}
		}
	}
	return ""
}
