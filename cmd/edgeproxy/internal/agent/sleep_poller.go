package agent

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh/wake"
)

const (
	pollGrace      = 3 * time.Second // for the response after api.SleepPollTime
	minPollGap     = 50 * time.Millisecond
	maxPollGap     = time.Second // clients may be waiting
	warnAfterPolls = 8           // failures in a row; the first ones may precede the registration
)

// pollDialer finds out within six seconds that the machine of a POP has fallen silent. Shorter polls would cost the POP more.
var pollDialer = &net.Dialer{Timeout: pollGrace, KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 3 * time.Second, Interval: time.Second, Count: 3}}

// poller keeps one question open at a POP.
type poller struct {
	agent    *Agent
	pops     pops
	followed int // Agent.popInUse at the last poll

	question wake.Question      // "" if none is open
	steps    chan api.SleepStep // gets the step, and is closed when the polling has ended
	cancel   context.CancelFunc
}

// follow makes q the open question, and returns the channel of its step. That is nil if q is "".
func (p *poller) follow(ctx context.Context, q wake.Question) <-chan api.SleepStep {
	if q == p.question {
		return p.steps
	}
	p.stop()
	if q != "" {
		ctx, p.cancel = context.WithCancel(ctx)
		p.question, p.steps = q, make(chan api.SleepStep, 1)
		go p.poll(ctx, q, p.steps)
	}
	return p.steps
}

// stop ends the open question, and drops its step.
func (p *poller) stop() {
	if p.question == "" {
		return
	}
	p.cancel()
	for range p.steps {
	}
	p.question, p.steps = "", nil
}

func (p *poller) close() {
	p.stop()
	p.pops.close()
}

// poll asks until it has sent a step, or ctx ends.
func (p *poller) poll(ctx context.Context, q wake.Question, steps chan<- api.SleepStep) {
	defer close(steps)
	a := p.agent
	question := api.SleepQuestion{State: q, After: a.cfg.Sleep.After.Milliseconds(), Addr: a.addr.String()}
	for failures := 0; ctx.Err() == nil; {
		var step api.SleepStep
		began := time.Now()
		p.followHeartbeats()
		err := p.pops.tryFromCurrent(ctx, api.SleepPollTime+pollGrace, func(ctx context.Context, pop *api.Client) (err error) {
			step, err = pop.AskSleep(ctx, a.id, question)
			if errors.Is(err, api.ErrNotFound) { // another POP may have the row, or be new enough
				return errors.New(err.Error())
			}
			return err
		})
		switch {
		case step.Do != "":
			steps <- step
			return
		case err == nil:
			failures = 0
		case ctx.Err() == nil:
			failures++
			if failures == warnAfterPolls {
				a.log.Warn().Err(err).Msg("no POP tells this agent when to start or stop its backend, retrying")
			}
		}
		loops.Sleep(ctx, loops.BackoffAfter(failures, minPollGap, maxPollGap)-time.Since(began))
	}
}

// followHeartbeats moves to the POP to which the heartbeats have moved. The poller tries no preferred POP by itself, because
// a silent one would keep the backend from waking for a whole poll.
func (p *poller) followHeartbeats() {
	if inUse := int(p.agent.popInUse.Load()); inUse != p.followed {
		p.followed, p.pops.current = inUse, inUse
	}
}
