package replication

import (
	"context"
	"os"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/geo/steering"
	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/poptags"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/node/internal/tables"
)

// Limits of the wait for the first sync.
const (
	joinTimeout      = 5 * time.Second  // for any peer if there are rows to serve, and then for a peer that serves
	emptyJoinTimeout = 30 * time.Second // for any peer if there are none
	dialTimeout      = 2 * time.Second  // for further peers, which may have newer rows than the first
	syncTimeout      = 30 * time.Second // for rows that a peer has announced and does not send
)

// announceTime is how long a peer that was just reached gets to announce further writes. Its hello lacks those that
// have no timestamp yet: the latest, or all since its start if it has been alone (see timeUnknown). In that case
// the peer prolongs the time with poptags.Unsent, and names them in its peerState.
const announceTime = 250 * time.Millisecond

const waitsForAnyPOP = "waiting for the first exchange with another POP"

// syncView is a POP's view of the mesh at one moment of its start.
type syncView struct {
	age     time.Duration // of its membership
	pops    *poplist.List
	peers   []gossip.PeerStatus
	heads   crdt.VersionVector
	hasRows bool

	startHeads crdt.VersionVector // before the first exchange

	awaitedPeer string // see Replication.awaitedPeer
	lacksState  bool   // no peer has given its state yet

	joining     bool // it has started without rows
	receiving   bool // rows arrive in parts, or cannot be stored
	paused      bool // the database could not be written since the start
	interrupted bool // a transfer has begun, perhaps in an earlier process, and is not complete
}

// firstSync decides when a POP that starts has rows that it may serve from.
type firstSync struct {
	wanted      map[string]crdt.VersionVector // the heads of each peer at announcedAt; later writes do not prolong the wait
	reachedAt   time.Duration                 // syncView.age when the first peer was reached
	announcedAt time.Duration                 // syncView.age when the announceTime of all reached peers ends
	missingAt   time.Duration                 // syncView.age when the POP last waited for rows, other than from a peer that sends nothing
	whole       bool                          // this POP has all rows of a peer that serves
}

// waitsFor returns why the POP must not serve yet, or "".
func (f *firstSync) waitsFor(v syncView) string {
	if len(f.wanted) == 0 {
		f.wanted, f.reachedAt = map[string]crdt.VersionVector{}, v.age
	}
	var ahead []string
	synced, dialing := map[string]bool{}, false
	for _, p := range v.peers {
		pop, _ := v.pops.Get(p.Node)
		unsent := pop.Tags[poptags.Unsent] != "" && v.age-f.reachedAt < joinTimeout
		if _, reached := f.wanted[p.Node]; p.Connected && (!reached || unsent) {
			f.announcedAt = max(f.announcedAt, v.age+announceTime+p.RTT)
		}
		withdrawn := !p.Heads.Covers(f.wanted[p.Node]) // the peer has corrected its timestamps, or was restored
		if p.Connected && (v.age <= f.announcedAt || withdrawn) {
			f.wanted[p.Node] = p.Heads
		}
		switch {
		case !p.Connected:
			dialing = dialing || p.Err == ""
		case !v.heads.Covers(f.wanted[p.Node]):
			ahead = append(ahead, p.Node)
		default:
			synced[p.Node], f.whole = true, f.whole || pop.Alive && pop.State != steering.Starting
		}
	}
	all := len(v.pops.Alive) > 0 && len(synced) >= max(len(v.peers), len(v.pops.Alive))
	relayed := v.hasWritesBeyond(synced)
	waitedForState := v.age - max(f.reachedAt, f.missingAt) // a state needs the rows
	switch waited := v.age - f.reachedAt; {
	case v.paused && !f.isCoveredBy(v.heads): // also if the peer is gone, because a pause can last for hours
		f.missingAt = v.age
		return "another POP has newer rows, and the database cannot be written"
	case len(ahead) > 0 && (v.receiving || waited < syncTimeout):
		if v.receiving {
			f.missingAt = v.age
		}
		return "catching up with the rows of " + ahead[0]
	case !f.whole && (v.interrupted && (!all || relayed) || v.joining && v.hasRows && relayed):
		f.missingAt = v.age
		return "its rows may be incomplete: waiting for a POP that serves"
	case len(f.wanted) == 0 && (v.age < joinTimeout || !v.hasRows && v.age < emptyJoinTimeout):
		return waitsForAnyPOP
	case len(f.wanted) > 0 && !all && (!f.whole && waited < joinTimeout || dialing && waited < dialTimeout):
		return "waiting for further POPs, which may have newer rows"
	case v.awaitedPeer != "" && waitedForState < syncTimeout:
		return "waiting for the latest rows and the known POPs of " + v.awaitedPeer
	case v.lacksState && len(f.wanted) > 0 && waitedForState < v.stateTimeout(): // the stream may come back
		return waitsForAnyPOP
	case v.age < f.announcedAt: // also without rows: the peer may have only writes without a timestamp
		return "catching up with the rows of the other POPs"
	}
	return ""
}

// stateTimeout returns how long the POP waits for the first state of a peer.
func (v syncView) stateTimeout() time.Duration {
	if v.joining {
		return syncTimeout
	}
	return joinTimeout
}

// isCoveredBy reports whether heads have all writes that peers have announced.
func (f *firstSync) isCoveredBy(heads crdt.VersionVector) bool {
	for _, wanted := range f.wanted {
		if !heads.Covers(wanted) {
			return false
		}
	}
	return true
}

// hasWritesBeyond reports whether this POP has writes of a POP other than itself and these peers. Those that
// it had at its start count only after an interrupted transfer.
func (v syncView) hasWritesBeyond(peers map[string]bool) bool {
	for origin, head := range v.heads {
		if (v.interrupted || head > v.startHeads[origin]) && origin.Node != v.pops.Self.Name && !peers[origin.Node] {
			return true
		}
	}
	return false
}

func (r *Replication) syncView(ctx context.Context) syncView {
	receiving := r.Partial() || r.streams.Unable() != ""
	_, err := os.Stat(r.partialFile())
	hasState, _ := r.stateTransfer.progress()
	peers, announced := r.streams.Peers(), crdt.VersionVector{}
	for _, p := range peers {
		announced.Raise(p.Heads)
	}
	heads := r.WithRetired(ctx, r.store.withHarmless(r.streams.Heads()), announced) // a peer may have missed a retirement
	return syncView{age: time.Since(r.Membership.joinedAt), pops: r.POPs(), peers: peers, heads: heads,
		startHeads: r.startHeads, hasRows: r.routesAnything(), joining: r.startedEmpty, receiving: receiving, interrupted: err == nil, paused: r.isPaused(),
		awaitedPeer: r.awaitedPeer(), lacksState: !hasState}
}

// hasOtherSeeds reports whether a seed may be another POP. Slow DNS must not prolong the wait for the first sync.
func (r *Replication) hasOtherSeeds(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	return r.Membership.pool.HasOtherSeeds(ctx)
}

// awaitFirstSync keeps the result of Waiting up to date, until the POP may serve from its snapshot or ctx ends.
func (r *Replication) awaitFirstSync(ctx context.Context) {
	if len(r.Peers()) == 0 && !r.hasOtherSeeds(ctx) {
		r.waiting.Store(nil)
	}
	var first firstSync
	waits := r.waiting.Load() != nil
	for r.waiting.Load() != nil {
		if !loops.Sleep(ctx, 10*time.Millisecond) {
			return
		}
		reason := first.waitsFor(r.syncView(ctx))
		if reason == "" && len(first.wanted) > 0 {
			r.followMajority(ctx)
			if r.db.Loader.Refresh(ctx) != nil {
				loops.Sleep(ctx, tables.RetryInterval)
				continue
			}
			reason = first.waitsFor(r.syncView(ctx)) // with the new snapshot
		}
		if reason == "" {
			break
		}
		r.stateTransfer.setRowsMissingAt(r.Membership.joinedAt.Add(first.missingAt))
		r.waiting.Store(new(strings.TrimSuffix(reason+": "+r.Membership.pool.Waiting(), ": ")))
	}
	if waits && len(first.wanted) == 0 && len(r.Peers()) > 0 {
		r.log.Warn().Msg("reached no other POP: routes, passwords and client rules may be out of date")
	}
	_ = os.Remove(r.partialFile()) // usually there is none
	r.waiting.Store(nil)
}
