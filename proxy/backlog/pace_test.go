package backlog_test

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/backlog"
)

const (
	ms       = time.Millisecond
	capacity = 100 // of the listen queue, as in uWSGI
)

// world is a gate and an app in virtual time.
type world struct {
	rule    backlog.Pacer
	now     time.Time
	queue   []connection
	waiters int
	looks   int
}

// connection is in the listen queue. That of another program has the number 0.
type connection struct {
	number int
	at     time.Time
}

// load has the times between two events of each kind. 0 means never.
type load struct{ request, accept, foreign time.Duration }

var rush = load{request: 25 * ms, accept: 50 * ms}

// run returns the greatest number of waiters, and how often a worker found no request although one waited.
func (w *world) run(length time.Duration, l load) (mostWaiters, starved int) {
	for at := ms; at <= length; at += ms {
		w.now = w.now.Add(ms)
		isDue := func(every time.Duration) bool { return every > 0 && at%every == 0 }
		if isDue(l.foreign) {
			w.queue = append(w.queue, connection{})
		}
		if isDue(l.request) && w.rule.WantsLook(w.now) || isDue(backlog.PaceTick) && w.rule.IsAwake() {
			w.rule.Look(len(w.queue), capacity, w.waiters, w.now)
			w.looks++
		}
		if isDue(l.request) {
			w.waiters++
		}
		for ; w.waiters > 0 && w.rule.Admit(w.now); w.waiters-- {
			w.queue = append(w.queue, connection{w.rule.NextNumber(), w.now})
			w.rule.Dialed(true)
		}
		if isDue(l.accept) && len(w.queue) > 0 {
			w.rule.Responded(w.queue[0].number, w.queue[0].at, w.now)
			w.queue = w.queue[1:]
		} else if isDue(l.accept) && w.waiters > 0 {
			starved++
		}
		mostWaiters = max(mostWaiters, w.waiters)
	}
	return mostWaiters, starved
}

func TestAppThatKeepsUpCostsNoLook(t *testing.T) {
	var w world
	if waiters, _ := w.run(time.Minute, load{request: 5 * ms, accept: 3 * ms}); waiters > 0 || w.looks > 0 {
		t.Errorf("%d waiters and %d looks", waiters, w.looks)
	}
}

func TestRushKeepsTheQueueShortAndTheAppBusy(t *testing.T) {
	for name, l := range map[string]load{
		"plain":         rush,
		"quick app":     {request: ms, accept: 2 * ms},
		"slow app":      {request: 1500 * ms, accept: 3000 * ms},
		"health checks": {request: 100 * ms, accept: 300 * ms, foreign: time.Second},
	} {
		var w world
		_, starved := w.run(time.Minute, l)
		if limit := min(3+int(time.Second/l.accept), capacity-1); starved > 0 || len(w.queue) > limit {
			t.Errorf("%s: the app starved %d times, and its queue has %d connections", name, starved, len(w.queue))
		}
		if w.run(3*time.Minute, load{accept: l.accept}); w.waiters > 0 || w.rule.IsAwake() {
			t.Errorf("%s: still awake after the rush, with %d waiters", name, w.waiters)
		}
	}
}

func TestQueueIsOneSecondDeepUnlessClientsAreImpatient(t *testing.T) {
	const deep, shallow = 20, 2
	for name, c := range map[string]struct {
		every, after time.Duration // a client leaves
		want         int
	}{
		"all leave":         {every: 50 * ms, after: 900 * ms, want: shallow},
		"a third leaves":    {every: 150 * ms, after: 900 * ms, want: shallow},
		"a tenth leaves":    {every: 500 * ms, after: 900 * ms, want: deep},
		"all leave at once": {every: 50 * ms, after: 300 * ms, want: deep},
	} {
		var w world
		w.run(2*time.Second, rush)
		for range 100 {
			w.run(c.every, rush)
			w.rule.LeftOutOfTurn(w.now.Add(-c.after), w.now)
		}
		if w.run(time.Minute+20*ms, rush); len(w.queue) != c.want {
			t.Errorf("%s: the queue has %d connections, want %d", name, len(w.queue), c.want)
		}
		w.run(3*time.Minute, load{accept: rush.accept})
		if w.run(5*time.Second+20*ms, rush); len(w.queue) != deep {
			t.Errorf("%s: in the next rush, the queue has %d connections", name, len(w.queue))
		}
	}
}

func TestHungAppGetsAllUntilItAccepts(t *testing.T) {
	var w world
	w.run(time.Second, rush)
	w.run(2100*ms, load{request: rush.request})
	if waiters, _ := w.run(10*time.Second, load{request: rush.request}); waiters > 0 || !w.rule.IsHung() {
		t.Errorf("%d requests wait for an app that hangs", waiters)
	}
	if w.run(time.Second, rush); w.waiters == 0 {
		t.Error("the gate stays open after the hang")
	}
	if w.run(2*time.Minute, load{}); w.rule.IsAwake() {
		t.Error("a hung app without clients is still watched")
	}
}

func TestAppThatServesPooledConnectionsDoesNotHang(t *testing.T) {
	var w world
	w.run(time.Second, rush)
	for range 4 {
		w.rule.AddSignOfLife(w.now)
		w.run(time.Second, load{request: rush.request})
	}
	if w.rule.IsHung() || w.waiters == 0 {
		t.Error("the gate has opened")
	}
}

func TestAnotherProxyOpensTheGate(t *testing.T) {
	var w world
	shared := load{request: 100 * ms, accept: 50 * ms, foreign: 50 * ms}
	w.run(time.Second, rush)
	w.run(500*ms, shared)
	if waiters, _ := w.run(time.Minute, shared); waiters > 0 {
		t.Errorf("%d requests wait while those of the other proxy pass", waiters)
	}
}

func TestOnlyLostClientsMoveOthers(t *testing.T) {
	var w world
	w.run(time.Minute, rush)
	for lost := range 6 {
		if w.rule.IsLosing() != (lost == 5) {
			t.Errorf("IsLosing is %t after %d lost clients", w.rule.IsLosing(), lost)
		}
		w.rule.AddLost()
	}
}
