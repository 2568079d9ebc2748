package main

import (
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route/leases"
)

// leaseLoop is the state of one POP's exchange of leases.
type leaseLoop struct {
	next     time.Time // of the next call, unless it is woken
	received int       // messages
}

// startLeases stands for the loops of package replication. The membership never notices a dead POP.
func (w *world) startLeases() {
	for _, p := range w.pops {
		w.lenders = append(w.lenders, leases.Candidate{Name: p.name, Region: string(p.region)})
		if w.overlay != nil {
			p.leasing.next = start.Add(w.randomUpTo(time.Second))
		}
	}
	w.after(time.Second, w.exchangeLeases)
}

func (w *world) exchangeLeases() {
	w.after(tick, w.exchangeLeases)
	for _, p := range w.pops {
		if p.dead || !p.isLeaseDue(w.now) {
			continue
		}
		var messages []leases.Outgoing
		messages, p.leasing.next = p.router.RenewLeases(p.incarnation, w.lenders, w.now)
		for _, m := range messages {
			w.sendLeases(p, m)
		}
	}
}

func (p *pop) isLeaseDue(now time.Time) bool {
	select {
	case <-p.router.LeasesDue():
		return true
	default:
		return !p.leasing.next.IsZero() && !now.Before(p.leasing.next)
	}
}

func (w *world) sendLeases(from *pop, m leases.Outgoing) {
	o, to := w.overlay, w.pops[popIndex(m.To)]
	if o == nil {
		w.after(w.distance, func() { to.receiveLeases(from, m, w.now) })
		return
	}
	w.after(o.delay(from.index, to.index), func() {
		if !to.dead && !o.separates(from.index, to.index) {
			o.messages++
			to.receiveLeases(from, m, w.now)
		}
	})
}

func (p *pop) receiveLeases(from *pop, m leases.Outgoing, now time.Time) {
	p.leasing.received++
	p.router.ReceiveLeases(from.name, m.Message, now)
}

func (w *world) busiestLender() *pop {
	return slices.MaxFunc(w.pops, func(a, b *pop) int { return a.leasing.received - b.leasing.received })
}

func killLender(w *world)    { w.busiestLender().dead = true }
func restartLender(w *world) { w.startPOP(w.busiestLender()) }

// killLenderSoon lets the lender die when the steady clients are counted.
func killLenderSoon(w *world) { w.after(3500*time.Millisecond, func() { killLender(w) }) }
