package wake_test

import (
	"errors"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh/wake"
)

// kind is a way in which backends start and stop.
type kind struct {
	name       string
	isMachine  bool // it answers nothing while it is stopped
	suspends   bool // it also stops by itself, and its stop command fails then
	freezes    bool // its port accepts connections while it is stopped
	opensEarly bool // its port opens long before it is ready, and its start command waits for that
	stopsLong  bool // it closes its port, and ends much later; a start does nothing meanwhile, as with Docker
	stopsLate  bool // it serves long after the stop began, also if that command is killed; a start waits, as with systemd
}

var kinds = []kind{
	{name: "a process"},
	{name: "a machine that is off", isMachine: true},
	{name: "a machine that suspends itself", isMachine: true, suspends: true},
	{name: "a frozen process", freezes: true},
	{name: "a port that opens early", opensEarly: true},
	{name: "a stop that takes long", stopsLong: true},
	{name: "a stop that outlasts its command", stopsLate: true},
}

// isQuick reports whether starts and stops take only seconds.
func (k kind) isQuick() bool { return !k.freezes && !k.opensEarly && !k.stopsLong && !k.stopsLate }

type worker struct {
	id    string
	index int

	runs, isFrozen, isEnding             bool
	launchedAt, readyAt, usedAt, endedAt time.Time

	agent       *wake.Sleeper // nil while it is dead
	start, stop *command      // nil unless it runs
	lostAt      [3]time.Time  // when each POP last had no way to use it
	sent        [3]heartbeat  // the last one that each POP has had
	questions   [3]wake.Question
}

type command struct {
	agent *wake.Sleeper // that awaits it
	isDue func() bool
	err   error
}

type heartbeat struct {
	failing string
	at      time.Time
}

func (w *world) isReady(b *worker) bool { return b.runs && !w.now.Before(b.readyAt) }

// accepts reports whether a worker's port is open.
func (w *world) accepts(b *worker) bool {
	hasClosedPort := b.isEnding && w.kind.stopsLong
	isOpenEarly := b.runs && w.kind.opensEarly && w.now.Sub(b.launchedAt) > time.Second
	return b.isFrozen || isOpenEarly || w.isReady(b) && !hasClosedPort
}

func (w *world) check(b *worker) wake.Check {
	switch {
	case w.accepts(b):
		return wake.Passes
	case w.kind.isMachine:
		return wake.Unreachable
	}
	return wake.Closed
}

// launch starts a worker, unless it runs.
func (w *world) launch(b *worker) {
	if b.runs {
		return
	}
	loadTime := w.between(0, 6*time.Second)
	if b.isFrozen {
		loadTime = 0
	} else if w.kind.opensEarly {
		loadTime = w.between(15*time.Second, 35*time.Second)
	}
	b.runs, b.isFrozen = true, false
	b.launchedAt, b.readyAt, b.usedAt = w.now, w.now.Add(loadTime), w.now.Add(loadTime)
	w.starts++
}

func (w *world) end(b *worker) {
	if n := w.connections(nil, b); n > 0 {
		w.fail("%s is stopped with %d running jobs", b.id, n)
	}
	b.runs, b.isEnding, b.endedAt = false, false, w.now
}

func (w *world) runStart(b *worker) {
	hasLaunched := false
	b.start = &command{agent: b.agent, isDue: func() bool {
		if b.isEnding && w.kind.stopsLate {
			return false
		}
		if !hasLaunched {
			hasLaunched = true
			w.launch(b)
		}
		return !w.kind.opensEarly || w.isReady(b)
	}}
}

func (w *world) runStop(b *worker) {
	b.stop = &command{agent: b.agent, isDue: func() bool { return !b.isEnding }}
	if !b.runs && w.kind.suspends {
		b.stop.err = errors.New("exit status 255")
	}
	if !b.runs || b.isEnding {
		return
	}
	takes := w.between(0, 4*time.Second)
	if w.kind.stopsLong {
		takes = w.between(22*time.Second, 30*time.Second)
	} else if w.kind.stopsLate {
		takes = w.between(41*time.Second, 45*time.Second)
	}
	b.isEnding = true
	endedAt := b.endedAt
	w.after(takes, func() {
		if b.endedAt == endedAt { // or it has ended otherwise meanwhile
			w.end(b)
			b.isFrozen = w.kind.freezes
		}
	})
}

// replaceAgent kills an agent. The next one finds its stop command, if that still runs.
func (w *world) replaceAgent(b *worker, after time.Duration) {
	b.agent = nil
	w.after(after, func() {
		if b.agent != nil || w.pops[b.index].isMachineDead {
			return
		}
		b.agent, b.sent = wake.NewSleeper(idleTime), [3]heartbeat{}
		if b.stop != nil {
			b.stop.agent = b.agent
			b.agent.AdoptStop(w.now)
		}
	})
}

func (w *world) advanceWorker(b *worker) {
	if w.connections(nil, b) > 0 {
		b.usedAt = w.now
	}
	if w.kind.suspends && w.isReady(b) && w.now.Sub(b.usedAt) > idleTime && w.happens(2*time.Second) {
		w.note("%s suspends itself", b.id)
		w.end(b)
	}
	if c := b.start; c != nil && c.isDue() {
		b.start = nil
		c.agent.StartEnded(c.err)
	}
	if c := b.stop; c != nil && c.isDue() {
		b.stop = nil
		c.agent.StopEnded(c.err)
	}
	var questions [3]wake.Question
	if b.agent != nil {
		w.advanceAgent(b)
		questions = w.talkToPOPs(b)
	}
	for i, p := range w.pops {
		if questions[i] != "" && b.questions[i] == "" {
			p.board.OpenQuestion(b.id)
		} else if questions[i] == "" && b.questions[i] != "" {
			p.board.CloseQuestion(b.id, 0, w.now)
		}
		if !w.couldUse(p, b) {
			b.lostAt[i] = w.now
		}
	}
	b.questions = questions
}

func (w *world) advanceAgent(b *worker) {
	switch b.agent.Advance(w.check(b), w.now) {
	case wake.RunStart:
		w.note("%s: start command", b.id)
		w.runStart(b)
	case wake.RunStop:
		w.note("%s: stop command", b.id)
		w.runStop(b)
	case wake.KillStop:
		b.stop = nil
	case wake.KillBoth:
		b.start, b.stop = nil, nil
	}
}

// popsOf returns the POPs that a worker's agent knows and reaches, in its order.
func (w *world) popsOf(b *worker) (found []*pop) {
	for i := range w.pops {
		p := w.pops[(b.index+i)%len(w.pops)]
		if isKnown := i == 0 || w.knowsAllPOPs; isKnown && !p.isDead && w.connects(p, b) {
			found = append(found, p)
		}
	}
	return found
}

// couldUse reports whether a POP has a way to a worker, and to a POP that its agent knows.
func (w *world) couldUse(p *pop, b *worker) bool {
	pops := w.popsOf(b)
	if b.agent == nil || len(pops) == 0 || !w.mayUse(p, b) {
		return false
	}
	return p.reaches(pops[0]) || w.knowsAllPOPs && w.isCutOff(pops[0])
}

// talkToPOPs sends the agent's heartbeats, and returns its open question at each POP.
func (w *world) talkToPOPs(b *worker) (questions [3]wake.Question) {
	pops := w.popsOf(b)
	if len(pops) == 0 {
		return questions
	}
	inUse := max(slices.IndexFunc(pops, func(p *pop) bool { return w.sendHeartbeat(b, p) }), 0)
	questions[pops[inUse].index] = b.agent.Question()
	isCutOff := w.isCutOff(pops[inUse])
	if others := slices.Delete(pops, inUse, inUse+1); len(others) > 0 && isCutOff {
		other := others[0]
		if w.isCutOff(other) {
			other = others[int(w.now.Unix()/2)%len(others)]
		}
		w.sendHeartbeat(b, other)
		questions[other.index] = b.agent.Question().ForOtherSide()
	}
	return questions
}

// sendHeartbeat sends one if it is due. It reports whether the POP can write it.
func (w *world) sendHeartbeat(b *worker, p *pop) bool {
	last, next := b.sent[p.index], heartbeat{b.agent.Failing(), w.now}
	if last.failing != next.failing || w.now.Sub(last.at) > 2*time.Second {
		b.sent[p.index] = next
		w.receiveHeartbeat(p, b, next.failing)
	}
	return !p.isDiskFull
}
