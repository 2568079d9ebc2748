package replication

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/retirement"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/questions"
	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// askAgainAfter is the wait for an answer after which a question counts as lost, as when a stream was just replaced.
const askAgainAfter = 500 * time.Millisecond

// CatchUp waits until this POP has stored all writes that the other POPs have now. It returns the sorted names of the
// POPs for which that has not happened within questions.Timeout, and those of LostPOPs. It does not wait for POPs that
// never come back.
func (r *Replication) CatchUp(ctx context.Context) (silent []string) {
	ctx, cancel := context.WithTimeout(ctx, questions.Timeout)
	defer cancel()
	pops := poplist.AwaitRoster(ctx, r)
	names := pops.Names()
	if pops.LacksRoster {
		return names
	}
	known, isHeard := append(slices.Clone(names), r.cfg.Life.Node), make([]bool, len(names))
	var all sync.WaitGroup
	for i, name := range names {
		all.Go(func() { isHeard[i] = r.catchUpWith(ctx, name, known) })
	}
	all.Wait()
	for i, name := range names {
		if !isHeard[i] {
			silent = append(silent, name)
		}
	}
	silent = append(silent, r.LostPOPs()...)
	slices.Sort(silent)
	return slices.Compact(silent)
}

// LostPOPs returns the POPs with a disk that have been silent for over a day, and that nobody has forgotten. They may
// still run behind a partition.
func (r *Replication) LostPOPs() []string { return r.knownPeers.LostWithDisk() }

// catchUpWith reports whether this POP has the writes of a peer before ctx ends. known is the question of AskState.
func (r *Replication) catchUpWith(ctx context.Context, name string, known []string) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answered := make(chan []crdt.Range, 1)
	for ; ctx.Err() == nil; loops.Sleep(ctx, statePollInterval) {
		pops := r.POPs()
		if pops.IsGone(name) || r.forgetter.IsDying(name) {
			return true
		}
		if !pops.IsAlive(name) {
			continue
		}
		go r.askWrites(ctx, name, known, answered) // an earlier question stays open, because the peer may only be far away
		select {
		case writes := <-answered:
			return r.awaitStored(ctx, retirement.HeadsOf(writes))
		case <-time.After(askAgainAfter):
		case <-ctx.Done():
		}
	}
	return false
}

// askWrites sends the writes of a peer that this POP may lack to answered, unless that is full or the peer is silent.
func (r *Replication) askWrites(ctx context.Context, name string, known []string, answered chan<- []crdt.Range) {
	states, silent := r.cfg.AskState(ctx, []poplist.POP{{Name: name, Alive: true}}, known)
	if len(silent) > 0 {
		return
	}
	writes := states[name].Writes
	if len(writes) == maxStateRanges {
		writes = append(writes, crdt.VersionVector{}.Missing(r.Stream(name).Heads)...)
	}
	select {
	case answered <- writes:
	default:
	}
}

// awaitStored reports whether this POP has stored some writes before ctx ends.
func (r *Replication) awaitStored(ctx context.Context, wanted crdt.VersionVector) bool {
	for !r.Covers(ctx, r.Heads(), wanted) {
		if !loops.Sleep(ctx, statePollInterval) {
			return false
		}
	}
	return true
}
