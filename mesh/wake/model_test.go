package wake_test

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/mesh/wake"
)

var (
	seeds     = flag.Uint64("seeds", 2*uint64(len(kinds)), "number of histories of TestModel")
	firstSeed = flag.Uint64("first-seed", 0, "seed of the first history of TestModel")
)

const (
	tick       = 50 * time.Millisecond
	idleTime   = 3 * time.Second
	detectTime = 5 * time.Second  // after which the other POPs list a silent one as failed
	settleTime = 15 * time.Second // after the end of a fault, in which the fallback may still get jobs
)

// TestModel puts three POPs and their workers through random jobs and faults, in virtual time. The app has a fallback.
// No job may wait in vain, get a worker that cannot finish it, or get the fallback while a worker could serve it. In the
// end all workers must be stopped.
//
// The model leaves out what docs/internals/sleep.md lists under "Limits". Start commands do not fail: TestSleeper has that.
func TestModel(t *testing.T) {
	needs.Slow(t, needs.Landing)
	var starts, served int
	for seed := *firstSeed; seed < *firstSeed+*seeds; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			w := newWorld(t, seed)
			for end := w.now.Add(5 * time.Minute); w.now.Before(end); w.advance() {
				w.addJobs()
				w.addMeshFault()
				w.addWorkerFault()
			}
			for end := w.now.Add(3 * time.Minute); w.now.Before(end); w.advance() {
			}
			for _, b := range w.workers {
				if b.runs {
					w.fail("%s still runs long after the last job and fault", b.id)
				}
			}
			starts, served = starts+w.starts, served+w.served
		})
	}
	if perHistory := int(*seeds); !t.Failed() && (starts < 5*perHistory || served < 30*perHistory) {
		t.Errorf("only %d starts and %d jobs, so the histories show little", starts, served)
	}
}

type world struct {
	t      *testing.T
	random *rand.Rand
	now    time.Time

	kind         kind // of all workers, so that none hides the faults of another
	isPooled     bool // with a hard limit of 1; otherwise without a limit
	knowsAllPOPs bool // each agent; otherwise it has only the POP of its machine
	pops         []*pop
	workers      []*worker // each is on the machine of the POP with its index
	jobs         []*job
	timers       []timer
	events       []string

	starts, served int
}

type timer struct {
	at time.Time
	do func()
}

type job struct {
	pop      *pop
	arrived  time.Time
	work     time.Duration
	worker   *worker // nil while it waits
	servedAt time.Time
}

func newWorld(t *testing.T, seed uint64) *world {
	w := &world{t: t, random: rand.New(rand.NewPCG(seed, 0)), now: start, kind: kinds[seed%uint64(len(kinds))]}
	workers := 1 + 2*w.random.IntN(2)
	w.knowsAllPOPs, w.isPooled = w.random.IntN(3) > 0, workers == 3 && w.kind.isQuick() && w.random.IntN(3) > 0
	for i := range workers {
		w.workers = append(w.workers, &worker{id: fmt.Sprint("worker-", i), index: i, agent: wake.NewSleeper(idleTime)})
	}
	for i := range 3 {
		w.pops = append(w.pops, w.newPOP(i))
	}
	return w
}

// note records an event, for the output of a history that fails.
func (w *world) note(format string, args ...any) {
	w.events = append(w.events, fmt.Sprintf("%8s %s", w.now.Sub(start), fmt.Sprintf(format, args...)))
}

func (w *world) fail(format string, args ...any) {
	w.t.Helper()
	for _, event := range w.events[max(len(w.events)-20, 0):] {
		w.t.Log(event)
	}
	for _, p := range w.pops {
		for b := range p.view.All() {
			w.t.Logf("%s has %s as %q", p.name, b.ID, b.Registration.Failing)
		}
	}
	w.t.Fatalf("%s, after %s: %s", w.kind.name, w.now.Sub(start), fmt.Sprintf(format, args...))
}

func (w *world) between(least, most time.Duration) time.Duration {
	return least + time.Duration(w.random.Int64N(int64(most-least)+1))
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
	for _, b := range w.workers {
		w.advanceWorker(b)
	}
	for _, p := range w.pops {
		w.advancePOP(p)
	}
	w.dropJobs(w.advanceJob)
}

func (w *world) addJobs() {
	count := 0
	if w.happens(6 * time.Second) {
		count = 1
	} else if w.happens(time.Minute) {
		count = 6
	}
	for range count {
		works := []time.Duration{0, 0, time.Second, 2 * time.Second, 15 * time.Second} // 0 is too short for any report
		if w.isPooled {
			works[4] = 5 * time.Second // or the queue is longer than its timeout
		}
		if p := w.pops[w.random.IntN(3)]; !p.isDead && !p.isLeaving {
			w.jobs = append(w.jobs, &job{pop: p, arrived: w.now, work: works[w.random.IntN(len(works))]})
		}
	}
}

// advanceJob routes a job that waits, and reports whether the job has ended.
func (w *world) advanceJob(j *job) bool {
	if j.worker != nil {
		return w.now.Sub(j.servedAt) >= j.work
	}
	isAppUp := false
	for i := range w.workers {
		b := w.workers[(j.pop.index+i)%len(w.workers)]
		works, isFull := w.works(j.pop, b), w.isPooled && w.connections(nil, b) > 0
		if works && w.accepts(b) && !isFull {
			w.serve(j, b)
			return false
		}
		isAppUp = isAppUp || works || j.pop.view.Get(b.id).MayWake()
	}
	if w.now.Sub(j.arrived) > w.kind.queueTimeout() {
		w.fail("a job at %s has waited in vain", j.pop.name)
	}
	for _, b := range w.workers {
		if !isAppUp && w.now.Sub(b.lostAt[j.pop.index]) > settleTime {
			w.fail("a job at %s gets the fallback, although %s could serve it", j.pop.name, b.id)
		}
	}
	return !isAppUp
}

func (w *world) serve(j *job, b *worker) {
	if !w.isReady(b) {
		w.fail("%s sends a job to %s, which is frozen or still loads", j.pop.name, b.id)
	}
	j.worker, j.servedAt, b.usedAt = b, w.now, w.now
	j.pop.opened[b.index]++
	w.served++
}

func (w *world) dropJobs(matches func(*job) bool) {
	w.jobs = slices.DeleteFunc(slices.Clone(w.jobs), matches) // matches may read w.jobs
}

func (w *world) countJobs(matches func(*job) bool) (n int64) {
	for _, j := range w.jobs {
		if matches(j) {
			n++
		}
	}
	return n
}

// connections returns the running jobs of a POP at a worker, or those of all POPs if p is nil.
func (w *world) connections(p *pop, b *worker) int64 {
	return w.countJobs(func(j *job) bool { return j.worker == b && (p == nil || j.pop == p) })
}

// addMeshFault may begin a fault of a POP, which ends by itself. Several POPs can have one at once.
func (w *world) addMeshFault() {
	p := w.pops[w.random.IntN(3)]
	if !p.isSound() || p.board.LacksRows() { // a new process would have only the old rows
		return
	}
	long := func() time.Duration { return w.between(time.Second, 80*time.Second) }
	switch {
	case w.happens(90 * time.Second):
		w.note("%s is killed", p.name)
		w.kill(p, w.between(time.Second, 12*time.Second))
	case w.happens(3 * time.Minute):
		w.note("the machine of %s dies", p.name)
		w.killMachine(p, long())
	case w.happens(2 * time.Minute):
		w.note("the machine of %s is cut off", p.name)
		w.cut(p, &p.isMachineCut, long())
	case w.happens(2 * time.Minute):
		w.note("%s loses the other POPs", p.name)
		w.cut(p, &p.isCut, long())
	case w.happens(2 * time.Minute):
		w.note("the disk of %s fills", p.name)
		p.isDiskFull = true
		w.after(long(), func() { w.endFault(p, &p.isDiskFull) })
	case w.happens(3 * time.Minute):
		w.note("%s leaves", p.name)
		p.isLeaving = true
	case w.happens(30 * time.Second):
		w.note("%s is upgraded", p.name)
		w.restart(p)
	}
}

// addWorkerFault may hit a worker or its agent.
func (w *world) addWorkerFault() {
	b := w.workers[w.random.IntN(len(w.workers))]
	if b.agent == nil {
		return
	}
	// Only the agent knows that the port of these kinds can be open while they cannot serve. A new agent does not,
	// and neither does a POP that cannot hear it.
	isLoading, isEndingLate := w.kind.opensEarly && b.start != nil, w.kind.stopsLate && b.isEnding
	isMisleadingNow := w.kind.freezes || isLoading || isEndingLate
	misleadsAfterCrash := w.kind.freezes || w.kind.opensEarly && w.pops[b.index].isAlone()
	switch {
	case w.happens(time.Minute) && !isMisleadingNow:
		w.note("the agent of %s is killed", b.id)
		w.replaceAgent(b, w.between(time.Second, 3*time.Second))
	case w.happens(2*time.Minute) && b.agent.IsAwake() && !misleadsAfterCrash:
		w.note("%s crashes", b.id)
		w.dropJobs(func(j *job) bool { return j.worker == b })
		w.end(b)
	case w.happens(time.Minute) && w.kind.isQuick() && !b.agent.IsStopping():
		w.note("an operator starts %s", b.id)
		w.launch(b)
	}
}
