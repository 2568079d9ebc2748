package replication

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/retirement"
	"github.com/edgeproxy/edgeproxy/geo/steering"
	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/gossip/peers"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/questions"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/node/internal/tables"
)

// A platform ends an old POP when a new one is ready. So a POP that starts first asks its peers for the two things
// that neither the membership nor the hello of a stream tells it: the silent POPs that they expect, and their writes
// that had no timestamp yet.

const (
	maxStateRanges    = 1000 // in one peerState; the heads of the stream have the rest
	statePollInterval = 10 * time.Millisecond
)

// peerState is the answer to a POP that starts.
type peerState struct {
	Roster peers.Roster `json:"roster"`
	Writes []crdt.Range `json:"writes,omitempty"` // that the asking POP may still lack
}

// AskState asks POPs for their state. The question has the names of the POPs that need not be in the roster.
type AskState = questions.Ask[[]string, peerState]

// AddStateQuestion makes a POP answer those that start. It returns the value for Config.AskState.
func AddStateQuestion(x *questions.Exchange, current func() *Replication) AskState {
	return questions.Add(x, "state", "state", func(ctx context.Context, peer string, known []string) (peerState, error) {
		return current().stateFor(ctx, peer, known)
	})
}

// stateFor first gives all local writes their timestamps, for which this POP must know the clock of another one.
func (r *Replication) stateFor(ctx context.Context, peer string, known []string) (peerState, error) {
	for !r.clockKnown() {
		if !loops.Sleep(ctx, statePollInterval) {
			return peerState{}, ctx.Err()
		}
	}
	ctx = context.WithoutCancel(ctx) // if it takes too long, the next question finds the work done
	_, _ = r.TakeLocalChanges(ctx)   // it logs its errors, and a peer must not wait for a disk that fails
	heads, err := r.db.Store.Heads(ctx)
	if err != nil {
		heads = r.streams.Heads()
	}
	writes := r.Stream(peer).Heads.Missing(heads)
	return peerState{Roster: r.knownPeers.Roster(known), Writes: writes[:min(len(writes), maxStateRanges)]}, nil
}

// takenState says what this POP has of the state of a peer.
type takenState int

const (
	noState         takenState = iota
	incompleteState            // the peer was still starting
	completeState
)

// stateTransfer records the peers whose state this POP has taken over. It is safe for concurrent use.
type stateTransfer struct {
	peerAdmitted chan struct{} // size 1
	knewPeers    bool          // this POP had a roster at its start

	mu            sync.Mutex
	taken         map[string]takenState
	rowsMissingAt time.Time // see firstSync.missingAt
}

func (t *stateTransfer) setRowsMissingAt(at time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.rowsMissingAt = at
}

// waitedFor returns how long this POP has waited for the state of a peer. The time in which it lacked rows does not count.
func (t *stateTransfer) waitedFor(peer gossip.PeerStatus) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return min(time.Since(peer.Since), time.Since(t.rowsMissingAt))
}

func (t *stateTransfer) add(peer poplist.POP) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.taken[peer.Name] = stateOf(peer)
}

// isDue reports whether a peer has to be asked: once, and again if it has ended its own start since then.
func (t *stateTransfer) isDue(peer poplist.POP) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.taken[peer.Name] < stateOf(peer)
}

// progress reports whether this POP has the state of any peer, and whether one of these was complete.
func (t *stateTransfer) progress() (hasAny, hasComplete bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.taken) > 0, slices.Contains(slices.Collect(maps.Values(t.taken)), completeState)
}

// stateOf returns the state that a peer can give now.
func stateOf(p poplist.POP) takenState {
	if p.Alive && p.State != steering.Starting {
		return completeState
	}
	return incompleteState
}

// transferState asks the connected peers until the first sync is over and a complete state has arrived, or ctx ends.
// So it goes on if this POP has given up waiting.
func (r *Replication) transferState(ctx context.Context) {
	select {
	case <-r.stateTransfer.peerAdmitted:
	case <-ctx.Done():
	}
	for pause := time.Duration(0); loops.Sleep(ctx, pause); {
		err := r.takeStates(ctx)
		isSyncing := len(r.Waiting()) > 0
		if _, hasComplete := r.stateTransfer.progress(); hasComplete && !isSyncing {
			return
		}
		pause = statePause(err, isSyncing)
	}
}

// statePause returns the time until the next round of questions. err is the result of the last one.
func statePause(err error, isSyncing bool) time.Duration {
	switch {
	case err != nil:
		return tables.RetryInterval
	case isSyncing:
		return statePollInterval
	}
	return loops.UntilTick(time.Second)
}

// unaskedPeers returns the streams of the connected peers whose state is due.
func (r *Replication) unaskedPeers(list *poplist.List) []gossip.PeerStatus {
	return slices.DeleteFunc(r.streams.Peers(), func(s gossip.PeerStatus) bool {
		return !s.Connected || !r.stateTransfer.isDue(describedPOP(list, s.Node))
	})
}

// describedPOP returns a POP of the list. A stream can open before the membership knows more than the name.
func describedPOP(list *poplist.List, name string) poplist.POP {
	p, _ := list.Get(name)
	p.Name = name
	return p
}

// takeStates asks each peer whose state is due once. It returns an error if this POP cannot read its rows.
func (r *Replication) takeStates(ctx context.Context) error {
	list := r.POPs()
	var asked []poplist.POP
	for _, s := range r.unaskedPeers(list) {
		asked = append(asked, poplist.POP{Name: s.Node, Alive: true})
	}
	if len(asked) == 0 {
		return nil
	}
	states, _ := r.cfg.AskState(ctx, asked, append(r.Peers(), r.cfg.Life.Node))
	deadline := time.Now().Add(questions.Timeout)
	maps.DeleteFunc(states, func(_ string, state peerState) bool { return !r.awaitWrites(ctx, state.Writes, deadline) })
	if len(states) == 0 {
		return nil
	}
	if err := r.db.Loader.Refresh(ctx); err != nil { // the roster needs the rows, because they have the keys
		return err
	}
	for name, state := range states {
		r.adopt(state.Roster)
		r.stateTransfer.add(describedPOP(list, name))
	}
	return nil
}

// adopt takes over the roster of a peer, unless this POP has started with its own. The peer may have missed a leave.
func (r *Replication) adopt(roster peers.Roster) {
	if !r.stateTransfer.knewPeers {
		r.knownPeers.Adopt(roster, r.mayAdopt, time.Now())
		r.Membership.Refresh() // saves it
	}
}

// awaitWrites reports whether this POP has stored these writes by the deadline.
func (r *Replication) awaitWrites(ctx context.Context, writes []crdt.Range, deadline time.Time) bool {
	for {
		if r.Covers(ctx, r.store.withHarmless(r.streams.Heads()), retirement.HeadsOf(writes)) {
			return true
		}
		if time.Now().After(deadline) || !loops.Sleep(ctx, statePollInterval) {
			return false
		}
	}
}

// mayAdopt reports whether a name in the roster of a peer is that of another POP of the mesh. A forgotten one has no key.
// The keys cannot replace the roster, because they outlast their POPs.
func (r *Replication) mayAdopt(name string) bool {
	return name != r.cfg.Life.Node && r.db.KnownKeys.Contains(name) && !r.expulsion.Excludes(name)
}

// awaitedPeer returns a connected peer for whose state this POP still waits before it is ready, or "".
func (r *Replication) awaitedPeer() string {
	limit := joinTimeout
	if _, hasComplete := r.stateTransfer.progress(); r.startedEmpty && !hasComplete {
		limit = syncTimeout
	}
	for _, s := range r.unaskedPeers(r.POPs()) {
		if r.stateTransfer.waitedFor(s) < limit {
			return s.Node
		}
	}
	return ""
}

// knowsRoster reports whether this POP has had the chance to learn of the silent POPs.
func (r *Replication) knowsRoster() bool {
	hasAny, _ := r.stateTransfer.progress()
	return r.stateTransfer.knewPeers || hasAny && len(r.Waiting()) == 0
}
