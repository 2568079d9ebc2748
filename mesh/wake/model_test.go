package wake_test

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/wake"
)

var seeds = flag.Uint64("seeds", 12, "number of histories of TestModel")

const (
	tick       = 25 * time.Millisecond
	idleTime   = 3 * time.Second
	detectTime = 5 * time.Second // after which the other POPs list a silent one as failed
)

// TestModel puts three POPs with a worker each through random jobs and faults, in virtual time. No job may wait in vain, no
// running job may be stopped, and in the end all workers must be stopped.
//
// A partition cuts a POP off together with its worker. A POP that returns gets the rows before it serves. Commands neither
// fail nor hang: TestSleeper has those.
func TestModel(t *testing.T) {
	needs.Slow(t, needs.Landing)
	var starts, served int
	for seed := range *seeds {
		w := newWorld(t, seed)
		for end := w.now.Add(3 * time.Minute); w.now.Before(end); w.advance() {
			w.addJobs()
			w.addFault()
		}
		for end := w.now.Add(time.Minute); w.now.Before(end); w.advance() {
		}
		for _, b := range w.workers {
			if b.runs {
				w.fail("%s still runs after an idle minute, with the row %q", b.id, b.row.failing)
			}
		}
		starts, served = starts+w.starts, served+w.served
	}
	if perHistory := int(*seeds); starts < 5*perHistory || served < 30*perHistory {
		t.Errorf("only %d starts and %d jobs, so the histories show little", starts, served)
	}
}

type world struct {
	t      *testing.T
	seed   uint64
	random *rand.Rand
	now    time.Time

	isPooled bool // with a hard limit of 1; otherwise without a limit
	pops     []*pop
	workers  []*worker
	jobs     []*job
	timers   []timer

	starts, served int
}

type timer struct {
	at time.Time
	do func()
}

type pop struct {
	index       int
	lag         time.Duration // to the middle of the network
	isDead      bool
	isCut       bool
	silentSince time.Time // while it is dead or cut off

	planner *wake.Planner
	rows    [3]row
	opened  [3]int64
}

type row struct {
	failing string
	at      time.Time
}

type worker struct {
	id      string
	index   int
	runs    bool
	readyAt time.Time

	agent *wake.Sleeper // nil while it is dead
	row   row           // the last one that its agent has written
}

type job struct {
	pop      *pop
	arrived  time.Time
	work     time.Duration
	worker   *worker // nil while it waits
	servedAt time.Time
}

func newWorld(t *testing.T, seed uint64) *world {
	w := &world{t: t, seed: seed, random: rand.New(rand.NewPCG(seed, 0)), now: start, isPooled: seed%2 == 0}
	for i := range 3 {
		w.pops = append(w.pops, &pop{index: i, lag: w.between(0, 300*time.Millisecond), planner: new(wake.Planner)})
		w.workers = append(w.workers, &worker{id: fmt.Sprint("worker-", i), index: i, agent: wake.NewSleeper(idleTime)})
	}
	return w
}

func (w *world) fail(format string, args ...any) {
	w.t.Helper()
	w.t.Fatalf("seed %d, after %s: %s", w.seed, w.now.Sub(start), fmt.Sprintf(format, args...))
}

func (w *world) between(least, most time.Duration) time.Duration {
	return least + time.Duration(w.random.Int64N(int64(most-least)))
}

// happens reports true once in the given time, on average.
func (w *world) happens(every time.Duration) bool { return w.random.Int64N(int64(every/tick)) == 0 }

func (w *world) after(d time.Duration, do func()) {
	w.timers = append(w.timers, timer{w.now.Add(d), do})
}

func (w *world) advance() {
	w.now = w.now.Add(tick)
	timers := w.timers
	w.timers = nil
	for _, t := range timers {
		if t.at.After(w.now) {
			w.timers = append(w.timers, t)
		} else {
			t.do()
		}
	}
	w.advanceJobs()
	for _, b := range w.workers {
		w.advanceAgent(b)
	}
	for _, p := range w.pops {
		w.plan(p)
	}
}

func (p *pop) reaches(other *pop) bool {
	bothLive, neitherIsCut := !p.isDead && !other.isDead, !p.isCut && !other.isCut
	return bothLive && (p == other || neitherIsCut)
}

func (w *world) reachesWorker(p *pop, b *worker) bool {
	return p.index == b.index || !p.isCut && !w.pops[b.index].isCut
}

// popOf returns the POP that an agent uses, or nil.
func (w *world) popOf(b *worker) *pop {
	for i := range w.pops {
		if p := w.pops[(b.index+i)%len(w.pops)]; !p.isDead && w.reachesWorker(p, b) {
			return p
		}
	}
	return nil
}

func (w *world) addJobs() {
	count := 0
	if w.happens(4 * time.Second) {
		count = 1
	} else if w.happens(time.Minute) {
		count = 10
	}
	for range count {
		works := []time.Duration{0, 0, time.Second, 2 * time.Second, 5 * time.Second} // 0 is too short for any report
		if p := w.pops[w.random.IntN(3)]; !p.isDead {
			w.jobs = append(w.jobs, &job{pop: p, arrived: w.now, work: works[w.random.IntN(len(works))]})
		}
	}
}

func (w *world) addFault() {
	p, b := w.pops[w.random.IntN(3)], w.workers[w.random.IntN(3)]
	isSound := !p.isDead && !p.isCut
	switch {
	case w.happens(40*time.Second) && isSound: // the POP is killed
		p.isDead, p.silentSince, p.planner, p.opened = true, w.now, new(wake.Planner), [3]int64{}
		w.dropJobs(func(j *job) bool { return j.pop == p })
		w.after(w.between(time.Second, 12*time.Second), func() { p.isDead = false; w.syncRows() })
	case w.happens(40*time.Second) && isSound: // it is cut off
		p.isCut, p.silentSince = true, w.now
		w.dropJobs(func(j *job) bool { return j.worker != nil && !w.reachesWorker(j.pop, j.worker) })
		w.after(w.between(time.Second, 20*time.Second), func() { p.isCut = false; w.syncRows() })
	case w.happens(20 * time.Second): // it is upgraded
		p.planner, p.opened = new(wake.Planner), [3]int64{}
	case w.happens(30*time.Second) && b.agent != nil: // the agent is killed, and its stop command ends before the next one begins
		b.agent = nil
		w.after(w.between(3*time.Second, 8*time.Second), func() { b.agent = wake.NewSleeper(idleTime) })
	case w.happens(time.Minute): // the worker crashes
		b.runs = false
		w.dropJobs(func(j *job) bool { return j.worker == b })
	case w.happens(time.Minute) && b.agent != nil && !b.agent.IsStopping(): // an operator starts it
		w.startWorker(b)
	}
}

func (w *world) dropJobs(matches func(*job) bool) { w.jobs = slices.DeleteFunc(w.jobs, matches) }

func (w *world) syncRows() {
	for _, p := range w.pops {
		for _, from := range w.pops {
			for i := range p.rows {
				p.merge(from, i, from.rows[i])
			}
		}
	}
}

func (p *pop) merge(from *pop, index int, r row) {
	if p.reaches(from) && r.at.After(p.rows[index].at) {
		p.rows[index] = r
	}
}

func (w *world) countJobs(matches func(*job) bool) (n int64) {
	for _, j := range w.jobs {
		if matches(j) {
			n++
		}
	}
	return n
}

func (w *world) connections(p *pop, b *worker) int64 {
	return w.countJobs(func(j *job) bool { return j.worker == b && (p == nil || j.pop == p) })
}

func (w *world) works(p *pop, b *worker) bool {
	r := p.rows[b.index]
	return !r.at.IsZero() && r.failing == "" && w.reachesWorker(p, b)
}

func (w *world) listens(b *worker) bool { return b.runs && !w.now.Before(b.readyAt) }

func (w *world) advanceJobs() {
	for _, j := range w.jobs {
		for i := 0; j.worker == nil && i < len(w.workers); i++ {
			b := w.workers[(j.pop.index+i)%len(w.workers)]
			if isFull := w.isPooled && w.connections(nil, b) > 0; w.works(j.pop, b) && w.listens(b) && !isFull {
				j.worker, j.servedAt = b, w.now
				j.pop.opened[b.index]++
				w.served++
			}
		}
		if j.worker == nil && w.now.Sub(j.arrived) > wake.DefaultWait {
			w.fail("a job at POP %d has waited in vain; the rows are %v", j.pop.index, j.pop.rows)
		}
	}
	w.dropJobs(func(j *job) bool { return j.worker != nil && w.now.Sub(j.servedAt) >= j.work })
}

func (w *world) startWorker(b *worker) {
	if !b.runs {
		b.runs, b.readyAt = true, w.now.Add(w.between(0, 6*time.Second))
		w.starts++
	}
}

func (w *world) advanceAgent(b *worker) {
	agent, check := b.agent, wake.Closed
	if agent == nil {
		return
	}
	if w.listens(b) {
		check = wake.Passes
	}
	switch agent.Advance(check, w.now) {
	case wake.RunStart:
		w.startWorker(b)
		agent.Ended(nil)
		w.after(7*time.Second, func() { w.restartIfLoading(b, agent) })
	case wake.RunStop:
		w.after(w.between(0, 2*time.Second), func() {
			if n := w.connections(nil, b); n > 0 {
				w.fail("%s is stopped with %d running jobs", b.id, n)
			}
			b.runs = false
			agent.Ended(nil)
		})
	}
	w.writeRow(b)
}

// restartIfLoading is the supervisor of a worker that has crashed during its start. Without one, the agent would wait for a
// whole queue timeout.
func (w *world) restartIfLoading(b *worker, agent *wake.Sleeper) {
	if agent == b.agent && agent.IsStarting() {
		w.startWorker(b)
		w.after(7*time.Second, func() { w.restartIfLoading(b, agent) })
	}
}

func (w *world) writeRow(b *worker) {
	from := w.popOf(b)
	if from == nil || !b.row.at.IsZero() && b.row.failing == b.agent.Failing() && from.rows[b.index] == b.row {
		return
	}
	r := row{b.agent.Failing(), w.now}
	b.row, from.rows[b.index] = r, r
	for _, p := range w.pops {
		w.after(from.lag+p.lag, func() { p.merge(from, b.index, r) })
	}
}

func (w *world) rowAt(p *pop, b *worker) *mesh.Backend {
	r := p.rows[b.index]
	backend := &mesh.Backend{ID: b.id, App: "app", Region: geo.Region(b.id), Healthy: true, Weight: 1,
		Registration: &mesh.Registration{Failing: r.failing, Heartbeat: r.at}}
	if w.isPooled {
		backend.HardLimit = 1
	}
	return backend
}

// plan lets a POP decide by what it has heard so far.
func (w *world) plan(p *pop) {
	if p.isDead {
		return
	}
	isReported := func(j *job, since time.Time) bool {
		return j.pop == p || p.reaches(j.pop) && w.now.Sub(since) > p.lag+j.pop.lag
	}
	app, requests := wake.App{Wait: wake.DefaultWait, IsPooled: w.isPooled}, map[string]wake.Request{}
	if n := w.countJobs(func(j *job) bool { return j.worker == nil && isReported(j, j.arrived) }); n > 0 {
		app.Demands = []wake.Demand{{App: "app", Clients: n}}
	}
	for _, b := range w.workers {
		reported := w.countJobs(func(j *job) bool { return j.worker == b && isReported(j, j.servedAt) })
		app.Backends = append(app.Backends, wake.Backend{Backend: w.rowAt(p, b), Works: w.works(p, b), Connections: reported})
		if b.agent != nil && b.agent.Question() != "" && w.popOf(b) == p {
			requests[b.id] = wake.Request{Question: b.agent.Question(), IdleTime: idleTime}
		}
	}
	steps, survey := p.planner.Plan(app, requests, w.now)
	for _, b := range w.workers {
		if steps[b.id] != "" && !w.happens(10*tick) { // some are lost
			b.agent.Told(steps[b.id], app.Wait)
		}
		if slices.Contains(survey, b.id) {
			w.survey(p, b)
		}
	}
}

// survey asks each POP that p does not list as failed, at the time when the question arrives there.
func (w *world) survey(p *pop, b *worker) {
	planner, began, isComplete := p.planner, w.now, true
	usageAt := func(at *pop) wake.Usage {
		return wake.UsageOf(w.rowAt(at, b), at.opened[b.index], w.connections(at, b))
	}
	sum, longest := usageAt(p), time.Duration(0)
	for _, other := range w.pops {
		isFailed := !p.reaches(other) && w.now.Sub(p.silentSince) > detectTime && w.now.Sub(other.silentSince) > detectTime
		if other == p || isFailed {
			continue
		}
		longest = max(longest, p.lag+other.lag)
		w.after(p.lag+other.lag, func() { sum, isComplete = sum.Plus(usageAt(other)), isComplete && p.reaches(other) })
	}
	w.after(2*longest+tick, func() {
		if isComplete {
			planner.Surveyed(b.id, sum, began)
		}
	})
}
