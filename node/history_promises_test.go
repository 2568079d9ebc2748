package node

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// The steps and checks of TestHistories in which replacements and faults come together.

const (
	confirmWait = 3 * time.Second
	// collectTime is enough to lose a silent ephemeral POP, and then to collect the tombstones that it lacks.
	collectTime = lostTime + 150*time.Second
)

// installBySuccession gives the first rows to an ephemeral POP that has never met another one. The POP with the disk
// is its successor.
func (h *inventor) installBySuccession() {
	old := h.launch()
	h.must(old.create("oldest"))
	h.await(settleTimeout, old.checkReady)
	next := h.add(public)
	next.seed = seedName
	if !h.takeOver(old, next) {
		h.t.Fatal(next.checkReady())
	}
	h.kill(old)
	h.await(settleTimeout, func() error { return next.Parts.Mesh.Forget(h.t.Context(), old.name) })
}

// withEphemeral takes a step at a random ephemeral POP that runs.
func (h *inventor) withEphemeral(step func(*virtualPOP) error) error {
	running := slices.DeleteFunc(slices.Clone(h.pops), func(p *virtualPOP) bool { return !p.isEphemeral() || !p.isOn() })
	if len(running) == 0 {
		return errSkipped
	}
	p := pick(h.random, running)
	h.t.Logf("the next step is at %s", p.name)
	return step(p)
}

// updateDeletedWhileLost is updateDeleted with a cut that lasts until the mesh could have collected the tombstone.
func (h *inventor) updateDeletedWhileLost(p *virtualPOP) error {
	h.net.HealAll() // the other POPs need a majority
	err := h.updateDeleted(p, h.pops[0])
	if err == nil {
		time.Sleep(collectTime)
	}
	return err
}

// rollingUpdate is one step of a rolling update: p ends the moment that its successor is ready. If silent is another POP, it
// is cut off before. Then the successor gets a write.
func (h *inventor) rollingUpdate(p, silent *virtualPOP) error {
	next := h.add(public)
	next.seed, next.base = seedName, p.base
	if silent != p {
		h.net.Host(next.ip) // a partition covers the hosts that exist
		h.net.Partition(silent.ip)
		time.Sleep(time.Duration(h.random.IntN(40)) * time.Second)
	}
	if !h.takeOver(p, next) {
		h.retire(next)
		return fmt.Errorf("%s is not ready", next.name)
	}
	if h.random.IntN(2) == 0 {
		h.net.Partition(p.ip)
	}
	h.retire(p)
	time.Sleep(time.Duration(h.random.IntN(20)) * time.Second)
	return h.command("create", next, next)
}

// takeOver starts next, and reports whether it gets ready. In that moment it must have the rows of old, if it has
// reached that POP.
func (h *inventor) takeOver(old, next *virtualPOP) bool {
	rows := maps.Clone(h.weights)
	maps.DeleteFunc(rows, func(id string, weight int) bool { return weight == 0 || old.weight(id) != weight })
	h.net.list(old, next)
	h.startNew(next)
	const pollInterval = 10 * time.Millisecond
	for began := time.Now(); !next.isReady(); time.Sleep(pollInterval) {
		if time.Since(began) > time.Minute {
			return false
		}
	}
	stream := next.db.Replication().Stream(old.name)
	hasReached := stream.Connected && time.Since(stream.Since) > 3*pollInterval // readiness follows the first sync that late
	for id, weight := range rows {
		if got := next.weight(id); got != weight && (hasReached || len(h.pops) == 2) {
			h.t.Fatalf("%s is ready with the weight %d for %s, but %s has %d", next.name, got, id, old.name, weight)
		}
	}
	return true
}

// confirming returns write, followed by confirm.
func (h *inventor) confirming(p *virtualPOP, write func(id string) error) func(id string) error {
	return func(id string) error {
		delete(h.confirmed, id)
		err := write(id)
		if err == nil {
			h.confirm(p, id)
		}
		return err
	}
}

// confirm does what --wait does after a write. If that succeeds, the write may no longer end with any POP.
func (h *inventor) confirm(p *virtualPOP, id string) {
	first := h.pops[0]
	lacksFirst := p != first && !p.expects(first)
	isOfSecondMesh := !h.hasJoined(p) || h.mayHaveSecondMesh && lacksFirst
	if !h.onPlatform || !p.isReady() || isOfSecondMesh {
		return
	}
	isNewBackend := h.weights[id] == 1
	if p.isEphemeral() && isNewBackend && h.random.IntN(2) == 0 {
		if !p.awaitBackend(id) {
			return
		}
	} else if len(p.unconfirmed(confirmWait)) > 0 {
		return
	}
	h.t.Logf("%s confirms the weight %d for %s", p.name, h.weights[id], id)
	h.confirmed[id] = h.weights[id]
	if first.isOn() { // the first POP keeps its disk, so no majority may go on without it
		h.await(time.Second, func() error { return first.checkWrite(id) })
	}
}

// hasJoined reports whether the rows of the mesh have reached p.
func (h *inventor) hasJoined(p *virtualPOP) bool {
	return p == h.pops[0] || p.db.Current().KnownKeys.Contains(h.pops[0].name)
}

// startNew starts a POP with an empty disk. If another one has not joined yet, the two may form a mesh of their own.
// Its POPs do not learn of those that are silent when the meshes merge.
func (h *inventor) startNew(p *virtualPOP) {
	isOutside := func(q *virtualPOP) bool { return q != p && !h.hasJoined(q) }
	h.mayHaveSecondMesh = h.mayHaveSecondMesh || slices.ContainsFunc(h.pops, isOutside)
	p.start()
	h.t.Logf("%s (%s) is new", p.name, p.ip)
}

// noteMerge ends the excuse of a second mesh when all POPs have joined, and know the first one.
func (h *inventor) noteMerge() {
	first := h.pops[0]
	isApart := func(p *virtualPOP) bool {
		return !h.hasJoined(p) || !slices.Contains(p.db.Replication().Peers(), first.name)
	}
	h.mayHaveSecondMesh = h.mayHaveSecondMesh && slices.ContainsFunc(h.pops[1:], isApart)
}

// awaitBackend reports whether "backend add --wait" succeeds.
func (p *virtualPOP) awaitBackend(id string) bool {
	time.Sleep(confirmWait)
	list, err := p.connections.List(p.mesh.t.Context(), api.ConnectionQuery{Backend: id, AllPOPs: true, ByPOP: true})
	p.mesh.must(err)
	return !slices.ContainsFunc(list.POPs, func(at api.BackendAtPOP) bool { return at.State != "up" })
}

// excuseForgotten stops expecting a delete if a forgotten POP has a concurrent update, unless tombstones are kept.
// An ephemeral POP is forgotten when it stops, but here it can start again.
func (h *inventor) excuseForgotten() {
	for _, p := range h.pops {
		if h.keeps || !slices.Contains(h.stopped, p) {
			continue
		}
		hasForgotten := func(q *virtualPOP) bool {
			return q != p && q.isOn() && h.hasJoined(q) && !q.db.Current().KnownKeys.Contains(p.name)
		}
		if slices.ContainsFunc(h.pops, hasForgotten) {
			maps.DeleteFunc(h.weights, func(id string, weight int) bool { return weight == 0 && p.weight(id) == staleWeight })
		}
	}
}

const (
	limitedBackend = "database"
	hardLimit      = 4
)

// limitedClients stand for clients that want more connections than a strict limit allows.
type limitedClients struct {
	open     atomic.Int64 // at all POPs
	exceeded atomic.Bool
}

// addLimitedBackend creates the backend of the limitedClients.
func (p *virtualPOP) addLimitedBackend() {
	_, err := p.CreateBackend(p.mesh.t.Context(), api.Patch{ID: new(limitedBackend), App: new(limitedBackend), Region: new("eu"),
		Addr: new("198.51.100.1:5432"), SoftLimit: new(int64(hardLimit)), HardLimit: new(int64(hardLimit))})
	p.mesh.must(err)
}

// run uses each right that a POP gets for a connection, until ctx ends. The connections end every half minute.
func (c *limitedClients) run(ctx context.Context, n *Node) {
	select {
	case <-n.readiness.Ready():
	case <-ctx.Done():
	}
	for ctx.Err() == nil {
		rights, held := n.router.Slots.Get(limitedBackend).Rights(), int64(0)
		round, cancel := context.WithTimeout(ctx, 30*time.Second)
		for loops.Sleep(round, 100*time.Millisecond) {
			taken := rights.GiveBack(hardLimit) // unused rights, as a connection takes them
			if held += taken; c.open.Add(taken) > hardLimit {
				c.exceeded.Store(true)
			}
			_ = n.rightsClient.Wait(round, limitedBackend, true) // it fails when the round ends
		}
		cancel()
		c.open.Add(-held)
		rights.AddRights(held)
	}
}

// checkUsed returns an error until the clients have all connections that the limit allows.
func (c *limitedClients) checkUsed() error {
	if open := c.open.Load(); open < hardLimit {
		return fmt.Errorf("%s has only %d connections", limitedBackend, open)
	}
	return nil
}

func (c *limitedClients) check() error {
	if c != nil && c.exceeded.Load() {
		return fmt.Errorf("%s has had more than %d connections", limitedBackend, hardLimit)
	}
	return nil
}
