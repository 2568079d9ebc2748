package wake_test

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/wake"
)

const (
	reportLifetime = 10 * time.Second
	healthDelay    = 5 * time.Second // after which a worker that has ended is down
)

type pop struct {
	name  string
	index int
	lag   time.Duration // to the middle of the network

	isDead, isMachineDead bool
	isCut                 bool // from the other POPs only
	isMachineCut          bool // from all other machines
	isDiskFull            bool
	isLeaving, hasLeft    bool
	silentSince           time.Time // while it is dead or cut off

	rows, view mesh.Backends // view has the overrides
	planner    *wake.Planner
	board      *wake.Board
	opened     [3]int64
	reports    [3]report // of each POP; its own is the last one that it has sent
}

type report struct {
	at        time.Time
	states    []wake.State
	lacksRows bool
}

func (w *world) newPOP(index int) *pop {
	p := &pop{name: fmt.Sprint("pop-", index), index: index, lag: w.between(0, 300*time.Millisecond), planner: new(wake.Planner)}
	var rows []mesh.Backend
	for _, b := range w.workers {
		row := mesh.Backend{ID: b.id, App: "app", Region: geo.Region(b.id), Healthy: true, Weight: 1,
			Registration: &mesh.Registration{POP: fmt.Sprint("pop-", b.index), Failing: mesh.Asleep, Heartbeat: start}}
		if w.isPooled {
			row.HardLimit = 1
		}
		rows = append(rows, row)
	}
	p.rows, p.board = mesh.NewBackends(rows...), wake.NewBoard(p.name)
	p.view = p.rows
	return p
}

func (p *pop) isSound() bool {
	return !p.isDead && !p.isCut && !p.isMachineCut && !p.isDiskFull && !p.isLeaving
}

func (p *pop) isAlone() bool { return p.isCut || p.isMachineCut }

func (p *pop) reaches(other *pop) bool {
	bothLive, neitherIsCut := !p.isDead && !other.isDead, !p.isAlone() && !other.isAlone()
	return bothLive && (p == other || neitherIsCut)
}

// connects reports whether the machines of a POP and a worker reach each other.
func (w *world) connects(p *pop, b *worker) bool {
	home := w.pops[b.index]
	neitherIsCut := !p.isMachineCut && !home.isMachineCut
	hasWay := p == home || neitherIsCut
	return hasWay && !home.isMachineDead
}

// mayUse reports whether a POP can send jobs to a worker. One that is cut off uses only that of its own machine.
func (w *world) mayUse(p *pop, b *worker) bool {
	return !p.isDead && w.connects(p, b) && (p.index == b.index || !p.isCut)
}

// works reports whether a POP takes a worker for up.
func (w *world) works(p *pop, b *worker) bool {
	isHealthy := w.accepts(b) || w.now.Sub(b.endedAt) < healthDelay
	return !p.view.Get(b.id).Failing() && w.mayUse(p, b) && isHealthy
}

// hasFailed reports whether p lists another POP as failed.
func (w *world) hasFailed(p, other *pop) bool {
	return !p.reaches(other) && w.now.Sub(p.silentSince) > detectTime && w.now.Sub(other.silentSince) > detectTime
}

func (w *world) isCutOff(p *pop) bool {
	heard, silent := 0, 0
	for _, other := range w.pops {
		switch {
		case other == p, other.hasLeft:
		case w.hasFailed(p, other):
			silent++
		default:
			heard++
		}
	}
	return wake.MissesHalf(heard, silent)
}

// restart gives a POP a new process.
func (w *world) restart(p *pop) {
	p.planner, p.board, p.opened = new(wake.Planner), wake.NewBoard(p.name), [3]int64{}
	for _, b := range w.workers {
		b.questions[p.index] = ""
	}
}

func (w *world) kill(p *pop, outage time.Duration) {
	p.isDead, p.silentSince, p.reports = true, w.now, [3]report{}
	w.restart(p)
	w.dropJobs(func(j *job) bool { return j.pop == p })
	w.after(outage, func() {
		p.isMachineDead, p.isLeaving, p.hasLeft = false, false, false
		w.endFault(p, &p.isDead)
	})
}

func (w *world) killMachine(p *pop, outage time.Duration) {
	p.isMachineDead = true
	w.kill(p, outage)
	if p.index < len(w.workers) {
		b := w.workers[p.index]
		w.dropJobs(func(j *job) bool { return j.worker == b })
		w.end(b)
		b.isFrozen, b.start, b.stop = false, nil, nil
		w.replaceAgent(b, outage+time.Second)
	}
}

func (w *world) cut(p *pop, fault *bool, outage time.Duration) {
	*fault, p.silentSince = true, w.now
	w.dropJobs(func(j *job) bool { return j.worker != nil && !w.mayUse(j.pop, j.worker) })
	w.after(outage, func() { w.endFault(p, fault) })
}

// endFault ends a fault. The POPs get each other's rows and reports before the next job.
func (w *world) endFault(p *pop, fault *bool) {
	w.note("the fault of %s ends", p.name)
	*fault = false
	for _, to := range w.pops {
		for _, from := range w.pops {
			for row := range from.rows.All() {
				to.store(from, row)
			}
			if to.reaches(from) {
				to.reports[from.index] = from.reports[from.index]
			}
		}
	}
}

func (p *pop) store(from *pop, row *mesh.Backend) {
	if p.reaches(from) && !p.isDiskFull && row.Registration.Heartbeat.After(p.rows.Get(row.ID).Registration.Heartbeat) {
		p.rows = p.rows.With(map[string]*mesh.Backend{row.ID: row})
	}
}

func (w *world) receiveHeartbeat(p *pop, b *worker, failing string) {
	stamp := w.now.Add(time.Duration(p.index) * time.Millisecond) // two POPs never have the same
	p.board.Heartbeat(p.view.Get(b.id), failing, stamp, w.now)
	stored := p.rows.Get(b.id)
	if isNews := stored.Registration.Failing != failing || stored.Registration.POP != p.name; !isNews || p.isDiskFull {
		return
	}
	row := stored.WithFailing(failing)
	row.Registration.POP, row.Registration.Heartbeat = p.name, stamp
	p.store(p, row)
	for _, other := range w.pops {
		w.after(p.lag+other.lag, func() { other.store(p, row) })
	}
}

func (w *world) advancePOP(p *pop) {
	if p.isLeaving && !p.isDead && w.countJobs(func(j *job) bool { return j.pop == p }) == 0 {
		p.hasLeft = true
		w.kill(p, w.between(20*time.Second, 40*time.Second)) // then it joins again
	}
	if !p.isDead {
		w.exchangeStates(p)
		w.plan(p)
	}
}

// exchangeStates renews a POP's view, and sends its report if that has changed or is a second old.
func (w *world) exchangeStates(p *pop) {
	peers := wake.Peers{Heard: map[string]bool{}}
	for i, r := range p.reports {
		if i != p.index && w.now.Sub(r.at) < reportLifetime {
			peers.States, peers.LacksRows = append(peers.States, r.states...), peers.LacksRows || r.lacksRows
			peers.Heard[w.pops[i].name] = true
		}
	}
	p.view = p.rows.WithOverrides(p.board.Overrides(p.rows, peers, w.now, w.now))
	failsToStore := p.isDiskFull && slices.ContainsFunc(w.pops, func(other *pop) bool {
		return p.reaches(other) && len(maps.Collect(p.rows.Since(other.rows))) > 0
	})
	last, next := p.reports[p.index], report{w.now, p.board.Report(p.rows, peers, w.now), failsToStore || p.board.LacksRows()}
	if slices.Equal(last.states, next.states) && last.lacksRows == next.lacksRows && w.now.Sub(last.at) < time.Second {
		return
	}
	p.reports[p.index] = next
	for _, other := range w.pops {
		w.after(p.lag+other.lag, func() {
			if other != p && p.reaches(other) {
				other.reports[p.index] = next
			}
		})
	}
}

// plan lets a POP decide by what it has heard so far.
func (w *world) plan(p *pop) {
	isReported := func(j *job, since time.Time) bool {
		return j.pop == p || p.reaches(j.pop) && w.now.Sub(since) > p.lag+j.pop.lag
	}
	app, requests := wake.App{Wait: w.kind.queueTimeout(), IsPooled: w.isPooled}, map[string]wake.Request{}
	if n := w.countJobs(func(j *job) bool { return j.worker == nil && isReported(j, j.arrived) }); n > 0 {
		app.Demands = []wake.Demand{{App: "app", Clients: n}}
	}
	for _, b := range w.workers {
		reported := w.countJobs(func(j *job) bool { return j.worker == b && isReported(j, j.servedAt) })
		app.Backends = append(app.Backends, wake.Backend{Backend: p.view.Get(b.id), Works: w.works(p, b), Connections: reported, IsCutOff: w.isCutOff(p)})
		if q := b.questions[p.index]; q != "" {
			requests[b.id] = wake.Request{Question: q, IdleTime: idleTime}
		}
	}
	steps, survey := p.planner.Plan(app, requests, w.now)
	for _, b := range w.workers {
		if steps[b.id] != "" && !w.happens(10*tick) { // some are lost
			w.note("%s tells %s to %s", p.name, b.id, steps[b.id])
			b.agent.Told(steps[b.id], app.Wait)
		}
		if slices.Contains(survey, b.id) {
			w.survey(p, b)
		}
	}
}

// survey asks each POP that p lists as alive, at the time when the question arrives there.
func (w *world) survey(p *pop, b *worker) {
	planner, began, isComplete := p.planner, w.now, true
	usageAt := func(at *pop) wake.Usage {
		return wake.UsageOf(at.view.Get(b.id), at.opened[b.index], w.connections(at, b))
	}
	sum, longest := usageAt(p), time.Duration(0)
	for _, other := range w.pops {
		if other == p || other.hasLeft || w.hasFailed(p, other) {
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
