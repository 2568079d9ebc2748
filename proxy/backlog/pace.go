package backlog

import "time"

// This file decides how many connections may join the listen queue of an app.
//
// A Pacer sleeps while the app keeps up. It wakes when a queue stands, and then admits connections as the app accepts
// them. In doubt it admits all. The caller reports each dial, and the length of the queue: every PaceTick while the rule is
// awake, and otherwise if WantsLook says so. docs/internals/decisions/0013-overload.md has the reasons.

// PaceTick is the time between two looks at the queue while a rule is awake.
const PaceTick = 10 * time.Millisecond

const (
	minLost = 5 // clients that must leave before others lose their affinity

	sleepAfter = 2 * time.Second  // without a waiter
	hungAfter  = 2 * time.Second  // without an accept or another sign of life
	stuckAfter = 5 * time.Second  // without progress; it also replaces hungAfter for a slow app
	stuckPause = 30 * time.Second // for which the rule sleeps after that
	maxHang    = time.Minute      // without a dial; then a hung app is no longer watched
)

type state int

const (
	asleep  state = iota
	holding       // only in this state do connections wait
	hung          // the listen queue must fill, or nothing would eject the backend
)

// Pacer is the state of one listener. The zero value sleeps.
type Pacer struct {
	queue
	episode
	nextLook time.Time // while it sleeps
}

// episode is the state from waking to sleeping.
type episode struct {
	state  state
	room   int // connections that may dial until the next look
	depth  depth
	lost   int  // clients that have left
	isSlow bool // the app has seemed to hang, and has soon gone on

	wokeAt, neededAt, aliveAt, progressAt time.Time
}

// IsAwake reports whether the rule needs a look every PaceTick.
func (r *Pacer) IsAwake() bool { return r.state != asleep }

// IsHung reports whether the app has stopped accepting.
func (r *Pacer) IsHung() bool { return r.state == hung }

// WokeAt returns when a rule that is awake woke.
func (r *Pacer) WokeAt() time.Time { return r.wokeAt }

// WantsLook reports whether a sleeping rule needs a look before the next dial.
func (r *Pacer) WantsLook(now time.Time) bool {
	return r.state == asleep && !now.Before(r.nextLook) && r.length+r.unseen() > minDepth
}

// Admit reports whether a connection may dial now. If so, Dialed must follow.
func (r *Pacer) Admit(now time.Time) bool {
	if r.state == holding && r.room <= 0 {
		return false
	}
	if r.state == hung {
		r.neededAt = now
	}
	r.room--
	r.dialing++
	return true
}

// Responded records a response on the connection with this result of NextNumber. A quick one proves that no queue
// stands, which saves the next look.
func (r *Pacer) Responded(number int, admittedAt, now time.Time) {
	r.depth.addResponse()
	if number > r.responded {
		r.responded, r.respondedDialAt = number, admittedAt
	}
	if next := now.Add(window); now.Sub(admittedAt) < window && next.After(r.nextLook) {
		r.nextLook = next
	}
}

// AddSignOfLife records a response on a connection that stays open. An app that is busy with those may accept nothing,
// but it does not hang.
func (r *Pacer) AddSignOfLife(now time.Time) {
	if r.state == holding {
		r.aliveAt = now
	}
}

// AddLost records that a client has left without its response.
func (r *Pacer) AddLost() { r.lost++ }

// LeftOutOfTurn records that a client has left while the app had its request, although it had not waited its turn. If
// that took a while, a shorter listen queue might have served it.
func (r *Pacer) LeftOutOfTurn(admittedAt, now time.Time) {
	if r.IsAwake() && now.Sub(admittedAt) > deepWindow/2 {
		r.depth.addLoss()
	}
}

// IsLosing reports whether so many clients have left since the rule woke that others should go elsewhere.
func (r *Pacer) IsLosing() bool { return r.IsAwake() && r.lost >= minLost }

// Sleep admits all connections. It is called in place of Look if the length of the queue is unknown.
func (r *Pacer) Sleep(now time.Time) { r.episode, r.nextLook = episode{}, now.Add(window) }

// Look takes the length and the capacity of the listen queue, and the number of connections that wait for Admit.
func (r *Pacer) Look(length, capacity, waiters int, now time.Time) {
	recent, ownBefore := r.unseen(), r.own+r.dialed
	accepted := r.update(length)
	switch {
	case r.isShared(now), r.state == asleep && length <= max(recent, minDepth):
		r.Sleep(now)
	case r.state == asleep:
		r.episode = episode{state: holding, wokeAt: now, neededAt: now, aliveAt: now, progressAt: now}
	case r.state == holding:
		r.depth.addLook(accepted)
		r.room = r.depth.limit(capacity) - r.own - r.unseen()
		if hasRoom := r.room > 0; hasRoom || r.own < ownBefore {
			r.aliveAt, r.progressAt = now, now
		} else if accepted > 0 {
			r.aliveAt = now
		}
		if waiters > 0 || r.room < 0 {
			r.neededAt = now
		}
		r.openIfDue(now)
	case accepted > 0 || length == 0: // the hang is over
		r.isSlow = r.isSlow || now.Sub(r.aliveAt) < stuckAfter
		r.state, r.aliveAt, r.progressAt = holding, now, now
	case now.Sub(r.neededAt) > maxHang:
		r.Sleep(now)
	}
}

// isShared reports whether another program fills the queue, so that waiting would only let its clients go first.
// One connection for each second that the queue has stood may be a health check.
func (r *Pacer) isShared(now time.Time) bool {
	checks := 0
	if r.IsAwake() {
		checks = int(min(now.Sub(r.wokeAt), now.Sub(r.respondedDialAt)) / time.Second)
	}
	return r.length-r.own > minDepth+checks
}

// openIfDue ends the state holding if it does not help, or is no longer needed.
func (r *Pacer) openIfDue(now time.Time) {
	longestPause := hungAfter
	if r.isSlow {
		longestPause = stuckAfter
	}
	switch {
	case now.Sub(r.aliveAt) > longestPause:
		r.state = hung
	case now.Sub(r.progressAt) > stuckAfter:
		r.Sleep(now.Add(stuckPause))
	case now.Sub(r.neededAt) > sleepAfter:
		r.Sleep(now)
	}
}
