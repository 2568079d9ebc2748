package main

import (
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/escrow"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

const (
	maxWait       = time.Second            // how long a client waits for a right
	popLatency    = 50 * time.Millisecond  // latency between two POPs, ± 25 ms
	checkInterval = 250 * time.Millisecond // between two checks of which rights a POP needs
)

// rightsState is the state of a POP for strict limits.
type rightsState struct {
	rights *escrow.Rights
	queue  []*client // clients that wait for a right
	asks   bool      // see awaitRight
}

// client is a client whose connection has been accepted.
type client struct {
	q             route.Query
	duration      time.Duration
	waitUntil     time.Time
	delayed       bool
	wantedBackend string
	urgent        bool
	polls         bool // it picks again by itself
}

func (w *world) startRights(p *pop) {
	first := p.strict == nil
	p.strict = &rightsState{rights: escrow.New(p.name, p.incarnation)}
	if first {
		w.after(time.Duration(w.rng.Float64()*float64(checkInterval)), func() { w.updateRights(p) })
	}
}

func (w *world) updateRights(p *pop) {
	if !p.dead {
		var roster []string
		alive := map[string]uint64{}
		for _, o := range w.pops {
			if o != p {
				roster = append(roster, o.name)
			}
			if o != p && !o.dead {
				alive[o.name] = o.incarnation
			}
		}
		p.strict.rights.SetMesh(escrow.Mesh{Roster: roster, Alive: alive, Met: true})
		var demands []escrow.Demand
		for _, n := range p.router.Needs(w.now) {
			demands = append(demands, p.demand(n))
		}
		w.sendMessages(p, p.strict.rights.Tick(w.now, demands))
	}
	w.after(checkInterval, func() { w.updateRights(p) })
}

func (p *pop) demand(n route.Need) escrow.Demand {
	d := escrow.Demand{Backend: n.Backend, Limit: n.Limit, Spare: n.Spare, Slots: n.Slot.Rights()}
	d.Waiting, d.Urgent = p.countWaiting(n.Backend)
	return d
}

func (p *pop) countWaiting(backend string) (n int64, urgent bool) {
	for _, c := range p.strict.queue {
		if c.wantedBackend == backend {
			n++
			urgent = urgent || c.urgent
		}
	}
	return n, urgent
}

func (w *world) sendMessages(p *pop, out []escrow.Message) {
	for _, m := range out {
		i := slices.IndexFunc(w.pops, func(o *pop) bool { return o.name == m.To })
		to, life := w.pops[i], w.pops[i].incarnation
		delay := popLatency/2 + time.Duration(w.rng.Float64()*float64(popLatency))
		if o := w.overlay; o != nil {
			if o.separates(p.index, i) {
				continue
			}
			delay = o.delay(p.index, i)
			o.messages++
		}
		w.after(delay, func() {
			if to.dead || to.incarnation != life {
				return
			}
			w.sendMessages(to, to.strict.rights.Receive(w.now, p.name, m))
			if m.Grant != nil {
				w.retryWaiting(to, m.Grant.Backend)
			}
		})
	}
}

// retryWaiting picks again for the clients that wait for a right to this backend.
func (w *world) retryWaiting(p *pop, backend string) {
	var due []*client
	p.strict.queue = slices.DeleteFunc(p.strict.queue, func(c *client) bool {
		isDue := c.wantedBackend == backend && !c.polls
		if isDue {
			due = append(due, c)
		}
		return isDue
	})
	for _, c := range due {
		w.pickBackend(p, c)
	}
}

// awaitRight counts a client as waiting until its next pick.
func (w *world) awaitRight(p *pop, choice route.Choice) {
	c := &client{wantedBackend: choice.Lacks, urgent: choice.Urgent, polls: true}
	p.strict.queue = append(p.strict.queue, c)
	w.after(reports.UrgentEvery, func() { p.strict.queue = slices.DeleteFunc(p.strict.queue, func(o *client) bool { return o == c }) })
	if !p.strict.asks {
		p.strict.asks = true
		w.after(reports.UrgentEvery-tick, func() {
			p.strict.asks = false
			waiting, urgent := p.countWaiting(choice.Lacks)
			w.sendMessages(p, p.strict.rights.Ask(w.now, choice.Lacks, waiting, urgent))
		})
	}
}

// pickBackend picks a backend and serves the client, or lets it wait for a right or a claim.
func (w *world) pickBackend(p *pop, c *client) {
	c.q.Waits = w.now.Before(c.waitUntil)
	choice := p.router.Pick(c.q, nil, w.now, w.rng.Uint64())
	if choice.Lacks == "" {
		w.serve(p, c.q, choice, c.duration)
		return
	}
	first := !c.delayed
	if first {
		w.delayed++
	}
	c.delayed, c.wantedBackend, c.urgent = true, choice.Lacks, choice.Urgent
	if !w.strict {
		w.after(reports.UrgentEvery, func() { w.pickBackend(p, c) })
		return
	}
	p.strict.queue = append(p.strict.queue, c)
	waiting, urgent := p.countWaiting(c.wantedBackend)
	w.sendMessages(p, p.strict.rights.Ask(w.now, c.wantedBackend, waiting, urgent))
	if first {
		w.after(maxWait, func() {
			if i := slices.Index(p.strict.queue, c); i >= 0 {
				p.strict.queue = slices.Delete(p.strict.queue, i, i+1)
				w.pickBackend(p, c)
			}
		})
	}
}
