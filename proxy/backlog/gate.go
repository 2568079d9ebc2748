package backlog

import (
	"container/list"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// Gate holds the requests for one listener. A nil Gate is always open.
type Gate struct {
	gates    *Gates
	listener listener
	backend  atomic.Pointer[mesh.Backend] // the last one to use it
	primary  atomic.Pointer[Gate]         // nil unless this gate is an alias; see alias.go

	owesResponse atomic.Bool // no response has ended since a pooled connection was reused

	mu       sync.Mutex
	rule     Pacer
	order    Order
	pooling  PoolRule
	waiters  list.List // of chan Turn, the oldest first
	usedAt   time.Time
	cookie   uint64 // of the listener at the last look; 0 if it was not seen
	isPruned bool   // Gates has deleted it, but a connection may still refer to it
}

// IsFull reports whether the POP has no memory for another waiter. Enter does not check that.
func (g *Gate) IsFull() bool {
	if g == nil {
		return false
	}
	limit := g.gates.MaxWaiters.Load()
	g.mu.Lock()
	defer g.mu.Unlock()
	return limit > 0 && int64(g.waiters.Len()) >= limit
}

// Enter waits until the caller may dial. If it has to wait, it first calls beforeWait, which may be nil and may block.
// Its only error is that of ctx. Otherwise the caller must call Dialed.
func (g *Gate) Enter(ctx context.Context, beforeWait func()) (Turn, error) {
	if g == nil {
		return Turn{}, nil
	}
	g.mu.Lock()
	now := time.Now()
	g.usedAt = now
	g.wakeLocked(now)
	if g.rule.Admit(now) {
		defer g.mu.Unlock()
		return Turn{gate: g, admittedAt: now, number: g.rule.NextNumber()}, nil
	}
	if beforeWait != nil {
		g.mu.Unlock()
		beforeWait()
		return g.Enter(ctx, nil)
	}
	admitted := make(chan Turn, 1)
	waiter := g.waiters.PushBack(admitted)
	g.mu.Unlock()
	select {
	case turn := <-admitted:
		turn.Waited = time.Since(now)
		return turn, nil
	case <-ctx.Done():
		g.drop(waiter)
		return Turn{Waited: time.Since(now)}, ctx.Err()
	}
}

func (g *Gate) drop(waiter *list.Element) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if wasAdmitted := len(g.waiters.Remove(waiter).(chan Turn)) > 0; wasAdmitted {
		g.rule.Dialed(false)
	}
	g.rule.AddLost()
}

// wakeLocked wakes a sleeping gate if a queue stands.
func (g *Gate) wakeLocked(now time.Time) {
	if !g.rule.WantsLook(now) {
		return
	}
	g.lookLocked(now)
	if g.rule.IsAwake() {
		g.gates.awake.Add(1)
		go g.watch()
	}
}

func (g *Gate) lookLocked(now time.Time) {
	if q, isPrimary := g.claimLocked(); isPrimary && !g.gates.Off.Load() {
		g.rule.Look(q.length, q.capacity, g.waiters.Len(), now)
	} else {
		g.rule.Sleep(now)
	}
}

// watch admits waiters as the app accepts, until the gate sleeps again.
func (g *Gate) watch() {
	defer g.gates.awake.Add(-1)
	for isAwake := true; isAwake; {
		time.Sleep(PaceTick)
		g.mu.Lock()
		now := time.Now()
		g.lookLocked(now)
		isAwake = g.rule.IsAwake()
		for g.waiters.Len() > 0 && g.rule.Admit(now) {
			next, inTurn := g.waiters.Back(), g.order.Spend(now)
			if inTurn {
				next = g.waiters.Front()
			}
			g.waiters.Remove(next).(chan Turn) <- Turn{gate: g, admittedAt: now, number: g.rule.NextNumber(), inTurn: inTurn && isAwake}
		}
		g.mu.Unlock()
	}
}
