// Package schedule decides when a receiver gets a message, and which POP sends it.
//
//	for _, task := range s.Observe(view) { // every Interval
//		s.Merge(ledgerOfAPeer, now)
//		events := s.Untold(task.Receiver, now)
//		s.Delivered(task.Receiver, events, now) // or Refused, Gone, or Failed
//		s.Done(task.Receiver)
//	}
//
// Each POP has its own Schedule, and there is no leader. A POP waits one turn for each live POP before it, and then
// sends what the Ledger does not have yet. So no POP can hold another back, and in a partition both sides send.
//
// The package reads no clock and sends nothing. Times are mesh time.
package schedule

import (
	"slices"
	"time"
)

const (
	// Interval is the time between two calls of Observe.
	Interval = 2 * time.Second
	// Turn is the time that a POP has for one attempt, before the next POP tries.
	Turn = 15 * time.Second

	maxGonePause = 10 * time.Minute // before the next message to a receiver that no longer exists
	rejoinTime   = time.Minute      // in which a POP finds the others after its network has returned
	slowProbe    = time.Second      // after which TCP repeats its first packet
	minUptime    = time.Minute      // before a heartbeat, so that a POP that keeps crashing sends none
)

// Receiver holds the settings of an alert that decide when its messages are due.
type Receiver struct {
	After     time.Duration // that an outage must last, or between heartbeats
	Heartbeat bool          // its findings stop the heartbeats, and cause no message
}

// View is the input of Observe: a POP's findings and its state at one moment.
type View struct {
	Now      time.Time
	Elapsed  time.Duration        // since the last view, by a clock that never jumps
	Findings map[string][]Finding // by receiver; each topic once
	Position int                  // the number of live POPs that send before this one
	Alone    bool                 // it expects other POPs, and hears none
}

// Task is something to do for a receiver. The receiver gets no other task until Done is called.
type Task struct {
	Receiver string
	Probe    bool // only try to connect, and call Connected or Failed
}

// Schedule is the state of one POP. The zero value has no receivers. It is not safe for concurrent use.
type Schedule struct {
	receivers map[string]*receiver
	alone     bool
}

type receiver struct {
	Receiver
	page     Page
	episodes map[Topic]*episode

	uptime    time.Duration // for which this process has observed for it
	dueFor    time.Duration // for which a message has been due
	pause     time.Duration // that is left before the next attempt
	gonePause time.Duration // that Gone has set last; 0 after a delivery
	busy      bool
	failed    bool // this POP's last attempt has failed, and no POP has delivered since

	// These two count only while the POP is alone.
	connects   bool // a probe has reached the receiver
	wasOffline bool // a probe or a message has failed
}

// SetReceivers replaces the receivers. Those with a known ID keep their state.
func (s *Schedule) SetReceivers(all map[string]Receiver) {
	next := map[string]*receiver{}
	for id, r := range all {
		next[id] = s.receiver(id)
		next[id].Receiver = r
	}
	s.receivers = next
}

// receiver returns the receiver with this ID, or an unused one if it was removed meanwhile.
func (s *Schedule) receiver(id string) *receiver {
	if r := s.receivers[id]; r != nil {
		return r
	}
	return &receiver{page: Page{Topics: map[Topic]Entry{}}, episodes: map[Topic]*episode{}}
}

// Observe takes the next view, and returns the tasks whose time has come.
func (s *Schedule) Observe(v View) (tasks []Task) {
	s.alone = v.Alone
	elapsed := min(v.Elapsed, Turn) // a process that was frozen has observed nothing
	for id, r := range s.receivers {
		if !v.Alone {
			r.rejoin()
		}
		r.page.prune(v.Now)
		r.observe(v.Findings[id], elapsed, v.Now)
		// A message waits at least until the next view, so that it has the topics that come just after the first one.
		hasTurn := r.dueFor > time.Duration(v.Position)*Turn
		isDue := len(s.Untold(id, v.Now)) > 0
		r.advance(elapsed, isDue, v.Now)
		mustProbe := v.Alone && !r.connects && !r.Heartbeat
		mustSend := isDue && hasTurn
		if isFree := !r.busy && r.pause == 0; isFree && (mustProbe || mustSend) {
			r.busy = true
			tasks = append(tasks, Task{Receiver: id, Probe: mustProbe})
		}
	}
	return tasks
}

// rejoin forgets what the POP has observed without a network: that was its own outage, of which the others tell.
func (r *receiver) rejoin() {
	if r.wasOffline {
		clear(r.episodes)
		r.failed, r.pause = false, 0
	}
	r.connects, r.wasOffline = false, false
}

// advance lets time pass. In the pause of a flicker the turns stand still, or all POPs would send at its end.
func (r *receiver) advance(elapsed time.Duration, isDue bool, now time.Time) {
	r.uptime += elapsed
	switch r.pause = max(r.pause-elapsed, 0); {
	case r.pause > 0, !isDue && !r.hasNews(now):
		r.dueFor = 0
	case isDue:
		r.dueFor += elapsed
	}
}

// hasOutage reports whether findings stop the heartbeats. In a new process they do so at once: the outage may be
// older, and one heartbeat would tell the monitor that it is over.
func (r *receiver) hasOutage() bool {
	isNewProcess := r.uptime <= calm*r.After
	for _, e := range r.episodes {
		if e.lasted >= r.After || isNewProcess && e.absent == 0 {
			return true
		}
	}
	return false
}

func (s *Schedule) isHeartbeatDue(r *receiver, now time.Time) bool {
	if r.hasOutage() {
		return false
	}
	for _, other := range s.receivers {
		if other.failed && other.hasNews(now) { // the monitor must tell what this receiver cannot
			return false
		}
	}
	return now.Sub(r.page.Delivered) >= r.After-2*Interval && r.uptime >= min(r.After, minUptime)
}

// Untold returns the events for a message now. It returns none if another POP has sent them.
func (s *Schedule) Untold(id string, now time.Time) []Event {
	r := s.receiver(id)
	if r.Heartbeat && s.isHeartbeatDue(r, now) {
		return []Event{{State: Heartbeat}}
	}
	if r.Heartbeat {
		return nil
	}
	events := slices.Concat(r.beginnings(), r.endings(now))
	slices.SortFunc(events, compareEvents)
	return events
}

// Delivered records that the receiver has accepted a message.
func (s *Schedule) Delivered(id string, events []Event, now time.Time) {
	r := s.receiver(id)
	r.page.record(events, now)
	r.dueFor = 0
	r.clearFailure()
}

// clearFailure is called after a delivery by any POP. A receiver that exists again gets its messages without a pause.
func (r *receiver) clearFailure() {
	if r.gonePause > 0 {
		r.pause = 0
	}
	r.failed, r.gonePause = false, 0
}

// Refused records that the receiver has responded with an error. retryAfter is the pause that it asks for, or 0.
func (s *Schedule) Refused(id string, retryAfter time.Duration) {
	r := s.receiver(id)
	r.failed, r.pause = true, max(retryAfter, Turn)
}

// Gone records that the receiver has responded that it does not exist. Each further time doubles the pause, because
// Discord restricts a sender that keeps calling a deleted webhook. Heartbeats keep their pace.
func (s *Schedule) Gone(id string) {
	r := s.receiver(id)
	if !r.Heartbeat {
		r.gonePause = min(max(2*r.gonePause, Turn), maxGonePause)
	}
	s.Refused(id, r.gonePause)
}

// Failed records that a message or a probe has not reached the receiver.
func (s *Schedule) Failed(id string) {
	s.Refused(id, 0)
	r := s.receiver(id)
	r.connects, r.wasOffline = false, s.alone
}

// Connected records that a probe has reached the receiver, so the other POPs seem to be gone. But after a failure
// or a slow probe, the POP's own network may just have returned. Then it first gives the others time to answer.
func (s *Schedule) Connected(id string, took time.Duration) {
	r := s.receiver(id)
	if r.connects = true; r.wasOffline || took >= slowProbe {
		r.wasOffline, r.pause = true, rejoinTime
	}
}

// Done ends the task of a receiver.
func (s *Schedule) Done(id string) { s.receiver(id).busy = false }

// Fails reports whether this POP's last attempt has failed, and no POP has delivered a message since.
func (s *Schedule) Fails(id string) bool { return s.receiver(id).failed }
