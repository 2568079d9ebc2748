package backlog

import "time"

// queue is what a POP knows about a listen queue. The kernel tells only its length.
type queue struct {
	length  int // at the last look
	own     int // at most so many of those connections were the POP's
	dialing int // between Admit and Dialed
	dialed  int // since the last look, less those that the look saw while they were dialing

	total           int       // of all connections
	responded       int       // the highest number with a response; the app has accepted at least so many
	respondedDialAt time.Time // when that one was admitted
}

// NextNumber returns the number of a connection that is admitted now. It counts only the dials that have ended,
// because concurrent ones join the queue in any order.
func (q *queue) NextNumber() int { return q.total + 1 }

// Connected returns the number of all dials that have succeeded.
func (q *queue) Connected() int { return q.total }

// MayQueue reports whether a connection of the POP may be in the listen queue: the newest one has had no response.
func (q *queue) MayQueue() bool { return q.total > q.responded }

// Dialed records the end of a dial.
func (q *queue) Dialed(hasConnected bool) {
	q.dialing--
	if hasConnected {
		q.dialed++
		q.total++
	}
}

// unseen returns the number of admitted connections that the last look has not covered.
func (q *queue) unseen() int { return q.dialing + q.dialed }

// update takes a new length, and returns the least number of connections that the app has accepted since the last one.
func (q *queue) update(length int) (accepted int) {
	expected := q.length + q.dialed
	early := min(max(length-expected, 0), q.dialing) // in the queue before their dials have returned
	q.own = min(max(q.own+q.dialed+early, 0), q.total-q.responded+q.dialing, length)
	q.length, q.dialed = length, -early
	return max(expected-length, 0)
}
