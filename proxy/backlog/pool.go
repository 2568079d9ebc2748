package backlog

import "time"

// MayPool reports whether a connection whose response has ended may wait for another request.
func (g *Gate) MayPool() bool {
	if g == nil {
		return true
	}
	g.owesResponse.Store(false)
	g.mu.Lock()
	defer g.mu.Unlock()
	now := time.Now()
	g.rule.AddSignOfLife(now)
	if g.pooling.Starves(now) {
		return g.waitingLocked(now) == 0
	}
	if g.rule.MayQueue() && g.pooling.PlanTrial(now) {
		time.AfterFunc(PoolTrialDelay, g.beginTrial)
	}
	return true
}

// waitingLocked returns the number of connections that wait for the app, at the gate or in the listen queue.
func (g *Gate) waitingLocked(now time.Time) int {
	waiting := g.waiters.Len()
	if g.pooling.WantsLook(g.rule.MayQueue(), now) {
		length, _ := g.progressLocked()
		waiting += length
		g.pooling.Look(waiting, now)
	}
	return waiting
}

// Reused records that a request has taken a pooled connection.
func (g *Gate) Reused() {
	if g != nil {
		g.owesResponse.Store(true)
	}
}

// beginTrial starts a trial if a queue stands.
func (g *Gate) beginTrial() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.rule.MayQueue() {
		return
	}
	if length, accepted := g.progressLocked(); length > 0 {
		time.AfterFunc(PoolTrialTime, func() { g.endTrial(accepted) })
	}
}

// endTrial checks whether the listen queue has stood still.
func (g *Gate) endTrial(acceptedBefore int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.rule.MayQueue() {
		return
	}
	if length, accepted := g.progressLocked(); length > 0 && accepted <= acceptedBefore {
		g.pooling.FailTrial(accepted, !g.owesResponse.Load(), time.Now())
	}
}

// progressLocked returns the length of the listen queue, and a number that grows when the app accepts. A queue that
// is not seen counts as empty.
func (g *Gate) progressLocked() (length, accepted int) {
	q, _ := g.claimLocked()
	return q.length, g.rule.Connected() - q.length
}
