package monitor

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// maxTrials is the number of trials at a time.
const maxTrials = 64

// trials tries backends in advance, just after they have served a visitor. That shows whether they treat a probe
// like a visitor. Backends without visitors cost nothing.
type trials struct {
	prober  *Prober
	room    chan struct{} // has an element for each trial that runs
	running sync.WaitGroup
}

// Run makes the trials and advances the tracker until ctx ends.
func (p *Prober) Run(ctx context.Context) {
	t := trials{prober: p, room: make(chan struct{}, maxTrials)}
	defer t.running.Wait()
	ticker := loops.NewTicker(time.Second)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		p.tracker.Tick(time.Now())
		p.prune()
		for _, slot := range p.tracker.TakeServed() {
			if b, exists := p.router.Snapshot().Backend(slot.ID); exists && b.Routable() {
				t.afterVisitor(ctx, b, time.Now())
			}
		}
	}
}

// afterVisitor starts the trial of a backend if that is due, and if an alert or an ejection could need it. It also
// tries the witness, which may have no visitors of its own.
func (t *trials) afterVisitor(ctx context.Context, b *mesh.Backend, now time.Time) {
	p := t.prober
	if isDue := p.noteVisitor(b, now); !isDue {
		return
	}
	page := p.pageOf(b)
	mayEjectByHome := p.tracker.MayJudge(b, now) && p.ownCheck(b) == nil
	if !page.wasServed() && !mayEjectByHome {
		return
	}
	if !t.start(ctx, b, page, now) || !mayEjectByHome {
		return
	}
	if witness := p.tracker.Witness(b, now, rand.Uint64()); witness != nil {
		t.start(ctx, witness, page, now)
	}
}

// start reports whether it has started a trial.
func (t *trials) start(ctx context.Context, b *mesh.Backend, page Page, now time.Time) bool {
	p := t.prober
	r, isOn := p.prepare(b, page, forTrial)
	if _, _, why := p.router.Load(b, now); !isOn || why == route.Full { // a trial takes no slot, and can wait
		return false
	}
	state, sinceLast := p.beginTrial(b, now)
	if state == nil {
		return false
	}
	t.running.Go(func() {
		t.room <- struct{}{}
		reply := p.ask(ctx, r)
		<-t.room
		isExcused := p.excuses(b, reply)
		p.mu.Lock()
		defer p.mu.Unlock()
		state.isOnTrial = false
		if ctx.Err() == nil && !isExcused {
			p.setLocked(state, state.afterTrial(reply, sinceLast, page, now))
		}
	})
	return true
}

// beginTrial returns the state of a backend, and its visitors since its last trial. It returns nil if no trial is due.
func (p *Prober) beginTrial(b *mesh.Backend, now time.Time) (_ *probed, sinceLast visits) {
	all := visitsOf(p.router.Slots.Get(b.ID))
	p.mu.Lock()
	defer p.mu.Unlock()
	state := p.stateLocked(b)
	if state.isOnTrial || now.Before(state.NextTrial) {
		return nil, visits{}
	}
	sinceLast = all.since(state.atTrial)
	state.isOnTrial, state.atTrial = true, all
	return state, sinceLast
}

func visitsOf(slot *route.Slot) (v visits) {
	v.served, v.homePages, v.failed = slot.Visits().Counts()
	return v
}
