package main

import (
	"cmp"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/linkslots"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

const (
	burstSpread = 20 * time.Millisecond // in which the clients of a burst come
	fullWait    = 20 * time.Millisecond // of the backend's POP before it answers "full"
	queueWait   = 5 * time.Second       // of an HTTP request
	maxLearners = 200                   // in a larger mesh, POPs without clients only send reports, which saves time
)

type largeResult struct {
	peak                     float64 // as a multiple of the limit
	refused, refusedWithRoom float64 // shares of the clients
	medianWait, longestWait  time.Duration
	waited                   float64 // share of the clients
	messages, atLender       float64 // that a POP gets in a second, and the busiest lender about leases
}

// largeRun brings the clients of a case to a mesh, and counts how they fare.
type largeRun struct {
	*world
	isHTTP              bool
	countFrom           time.Time // clients that come earlier are not counted
	clients, turnedAway int
	turnedAwayWithRoom  int
	waits               []time.Duration // of those that were served
	onTheirWay          int64           // clients that have not reached the backend's POP yet
	mostConnections     int64
}

// visitor is a client that looks for a slot.
type visitor struct {
	pop     *pop
	query   route.Query
	arrived time.Time
	length  time.Duration
	fulls   int // answers "full"
}

func (c largeCase) run(pops int, m mode, seed uint64) largeResult {
	users := cmp.Or(c.users, pops)
	o := &overlayModel{mode: m, isLarge: pops > fanoutLimit && m != raised, slowness: 1, learners: pops}
	if pops > maxLearners {
		o.learners = users + 1
	}
	w := newWorld(scenario{pops: pops, backends: max(c.backends, 1), oneRegion: c.backends == 0, hardLimit: c.limit, strict: m == withRights, overlay: o}, seed)
	if w.pass(7 * time.Second); c.fault != nil {
		c.fault(w)
	}
	r, window := &largeRun{world: w, isHTTP: c.isHTTP()}, 3*time.Second
	if c.offered > 0 {
		warmUp := max(window, 2*c.length)
		r.countFrom, window = w.now.Add(warmUp+tick), max(2*window, 6*c.length)
		r.offer(c, users, warmUp)
	}
	o.messages, r.mostConnections = 0, 0
	for _, p := range w.pops {
		p.leasing.received = 0
	}
	for _, p := range w.pops[:users] {
		for range c.burst {
			w.after(w.randomUpTo(burstSpread), func() { r.arrive(p, cmp.Or(c.length, time.Hour)) })
		}
	}
	r.offer(c, users, window)
	messages := float64(o.messages) / float64(pops) / window.Seconds()
	atLender := float64(w.busiestLender().leasing.received) / window.Seconds()
	for len(r.waits)+r.turnedAway < r.clients {
		w.advance(tick)
	}
	return r.summary(messages, atLender)
}

// offer lets time pass while the steady clients of a case come to the first POPs.
func (r *largeRun) offer(c largeCase, users int, d time.Duration) {
	for end := r.now.Add(d); r.now.Before(end); {
		r.advance(tick)
		for range poisson(r.rng, c.offered/max(c.length, tick).Seconds()*tick.Seconds()) {
			r.arrive(r.pops[r.rng.IntN(users)], time.Duration(r.rng.ExpFloat64()*float64(c.length)))
		}
	}
}

func (r *largeRun) arrive(p *pop, length time.Duration) {
	if p.dead {
		return
	}
	v := &visitor{pop: p, query: route.Query{Client: r.clientAddr(), Waits: true, IsTCP: !r.isHTTP}, arrived: r.now, length: length}
	if r.counts(v) {
		r.clients++
	}
	r.search(v)
}

func (r *largeRun) counts(v *visitor) bool { return !v.arrived.Before(r.countFrom) }

// search stands for package search.
func (r *largeRun) search(v *visitor) {
	if v.pop.dead && r.counts(v) {
		r.clients-- // no rule for limits can help it
	}
	if v.pop.dead {
		return
	}
	choice, waited := v.pop.router.Pick(v.query, nil, r.now, r.rng.Uint64()), r.now.Sub(v.arrived)
	waitsForRight, waitsInQueue := choice.Lacks != "" && waited < choice.MaxWait(), r.isHTTP && waited < queueWait
	mayWait := waitsForRight || waitsInQueue
	switch {
	case choice.Backend != nil && choice.Backend.Through != "":
		r.askPOP(v, choice)
	case choice.Backend != nil:
		r.admit(v, choice, nil)
	case mayWait:
		if r.strict && choice.Lacks != "" {
			r.awaitRight(v.pop, choice)
		}
		r.after(reports.UrgentEvery, func() { r.search(v) })
	default:
		r.turnAway(v)
	}
}

// askPOP sends a client through a link to the backend's POP.
func (r *largeRun) askPOP(v *visitor, choice route.Choice) {
	owner, askedAt := r.pops[len(r.pops)-1], r.now
	if r.overlay.separates(v.pop.index, owner.index) {
		choice.Slot.Release(0)
		r.turnAway(v)
		return
	}
	isAdmitted := func() bool {
		count, ok := owner.router.AdmitLink(choice.Backend.ID, true)
		if ok {
			r.admit(v, choice, count)
		}
		return ok
	}
	delay := r.overlay.delay(v.pop.index, owner.index)
	r.onTheirWay++
	r.after(delay, func() {
		if r.onTheirWay--; isAdmitted() {
			return
		}
		r.after(fullWait, func() {
			if !isAdmitted() {
				r.after(delay, func() { r.takeFull(v, choice, askedAt) })
			}
		})
	})
}

func (r *largeRun) takeFull(v *visitor, choice route.Choice, askedAt time.Time) {
	choice.Slot.FullAnswer().Record(askedAt, r.now)
	choice.Slot.Release(r.now.Sub(askedAt))
	v.query.FullSince = cmp.Or(v.query.FullSince, r.now.UnixNano())
	if v.fulls++; v.fulls < linkslots.MaxAnswers {
		r.search(v)
	} else {
		r.turnAway(v)
	}
}

// admit opens the client's connection. link is nil unless it passes another POP.
func (r *largeRun) admit(v *visitor, choice route.Choice, link *linkslots.Count) {
	r.open(v.pop, v.query, choice, v.length).link = link
	r.mostConnections = max(r.mostConnections, r.load[choice.Backend.ID])
	if r.counts(v) {
		r.waits = append(r.waits, r.now.Sub(v.arrived))
	}
}

func (r *largeRun) turnAway(v *visitor) {
	if !r.counts(v) {
		return
	}
	r.turnedAway++
	if slices.ContainsFunc(r.rows, func(b mesh.Backend) bool { return r.load[b.ID]+r.onTheirWay < r.hardLimit }) {
		r.turnedAwayWithRoom++
	}
}

func (r *largeRun) summary(messages, atLender float64) largeResult {
	share := func(n int) float64 { return float64(n) / float64(max(r.clients, 1)) }
	res := largeResult{peak: float64(r.mostConnections) / float64(r.hardLimit), messages: messages, atLender: atLender,
		refused: share(r.turnedAway), refusedWithRoom: share(r.turnedAwayWithRoom)}
	if slices.Sort(r.waits); len(r.waits) > 0 {
		res.medianWait, res.longestWait = r.waits[len(r.waits)/2], r.waits[len(r.waits)-1]
		atOnce, _ := slices.BinarySearch(r.waits, 1)
		res.waited = share(len(r.waits) - atOnce)
	}
	return res
}
