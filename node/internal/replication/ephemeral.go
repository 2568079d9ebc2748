package replication

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/geo/steering"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/poptags"
	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// An ephemeral POP that has said that it ends is forgotten. A silent one may only be cut off, so it is lost instead:
// nothing waits for it, but its rows stay for a day, and the membership keeps trying it.
// If it were reaped, Serf would stop reconnecting, and strict slots that it still uses could be granted again.

const (
	ephemeralInterval = time.Second
	ephemeralSilence  = 30 * time.Second // after which a failed ephemeral POP is lost
	exitTime          = 5 * time.Second  // for which a POP that has left may still run, and write its rows again
)

// CacheTime is the time for which resolvers may still return a POP after the other POPs have left it out of their
// answers. A stopping POP that DNS or anycast brings clients to waits this long before it drains.
const CacheTime = 35 * time.Second

// removeEphemeralPOPs forgets the ephemeral POPs that have ended, and stops waiting for silent ones, until ctx ends.
func (r *Replication) removeEphemeralPOPs(ctx context.Context) {
	var goneSince map[string]time.Time
	for loops.Sleep(ctx, loops.UntilTick(ephemeralInterval)) {
		list, stillGone := r.POPs(), map[string]time.Time{}
		var ended []string
		for _, p := range goneEphemeral(list) {
			if r.expulsion.Excludes(p.Name) || r.streams.Heard(p.Name) {
				continue // an expulsion can be cancelled, and a POP that has left may still pass on its last writes
			}
			since := cmp.Or(goneSince[p.Name], time.Now())
			stillGone[p.Name] = since
			if r.hasEnded(list, p, time.Since(since)) {
				ended = append(ended, p.Name)
			} else if time.Since(since) >= ephemeralSilence && r.mayLoseSilent(list) {
				r.lose(ctx, p.Name, since)
			}
		}
		if goneSince = stillGone; len(ended) > 0 {
			_ = r.forgetter.Forget(ctx, r.Membership.pool, ended) // tried again; a disk that fails has its own warning
			r.Membership.Refresh()
		}
	}
}

// goneEphemeral returns the ephemeral POPs that have failed or left.
func goneEphemeral(list *poplist.List) (gone []poplist.POP) {
	for _, pops := range [][]poplist.POP{list.Peers, list.Absent, list.Left} {
		for _, p := range pops {
			if p.Ephemeral && (p.Failed || p.Left) {
				gone = append(gone, p)
			}
		}
	}
	return gone
}

// hasEnded reports whether a POP that has been gone for some time has ended by its own word.
func (r *Replication) hasEnded(list *poplist.List, p poplist.POP, gone time.Duration) bool {
	switch {
	case gone < exitTime: // also after a failure: a POP that has just joined can miss the leave
		return false
	case p.Left, slices.Contains(list.Stopped, p.Name):
		return true
	case p.State != steering.Stopping:
		return false
	}
	stopTime := r.cfg.Settings.Drain
	if len(p.PublicAddrs) > 0 || p.Tags[poptags.Anycast] != "" {
		stopTime += CacheTime
	}
	mayHoldSlots := r.cfg.Settings.StrictLimits && gone < stopTime
	return !mayHoldSlots
}

// mayLoseSilent reports whether this POP reaches more than half of the POPs, so that only one side of a partition
// stops waiting for the other. With strict limits no side may, because a silent POP keeps its slots.
func (r *Replication) mayLoseSilent(list *poplist.List) bool {
	reached, all := 1, 1+len(list.Peers)+len(list.Missing)
	for _, p := range list.Alive {
		if r.streams.Heard(p.Name) { // in a large mesh, the membership needs minutes to notice that all peers are gone
			reached++
		}
	}
	return !r.cfg.Settings.StrictLimits && 2*reached > all
}

// dispensable returns the value of list.Dispensable.
func (r *Replication) dispensable(list *poplist.List) (names []string) {
	for _, p := range goneEphemeral(list) {
		hasAnnouncedEnd := p.State == steering.Stopping || slices.Contains(list.Stopped, p.Name)
		if p.Failed && (hasAnnouncedEnd || r.mayLoseSilent(list)) {
			names = append(names, p.Name)
		}
	}
	slices.Sort(names)
	return names
}

// lose stops waiting for a silent ephemeral POP.
func (r *Replication) lose(ctx context.Context, name string, silentSince time.Time) {
	r.log.Info().Str("peer", name).Msg("no longer waiting for a silent ephemeral POP")
	r.knownPeers.SetLost(name, silentSince)
	r.Membership.Refresh()
	r.logRetry(ctx, "rows of ephemeral POPs", r.ensureEphemeralRow(ctx, name))
}
