package agent

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/wake"
)

const (
	pollGrace      = 3 * time.Second // for the response after api.SleepPollTime
	minPollGap     = 50 * time.Millisecond
	maxPollGap     = time.Second // clients may be waiting
	warnAfterPolls = 8           // failures in a row; the first ones may precede the registration

	visitTime = 2 * time.Second // for which the agent asks another POP while its own is cut off
)

// pollDialer finds out within six seconds that the machine of a POP has fallen silent. Shorter polls would cost the POP more.
var pollDialer = &net.Dialer{Timeout: pollGrace, KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 3 * time.Second, Interval: time.Second, Count: 3}}

// poller keeps one question open at a POP.
type poller struct {
	agent    *Agent
	pops     pops
	followed int // Agent.popInUse at the last poll

	isCutOff bool // the last response had api.SleepStep.CutOff
	other    int  // the index of the POP that is asked too while that is so

	question api.SleepQuestion  // zero if none is open
	steps    chan api.SleepStep // gets the step, and is closed when the polling has ended
	cancel   context.CancelFunc
}

// follow makes q the open question, and returns the channel of its step.
func (p *poller) follow(ctx context.Context, q wake.Question, stopFailure string) <-chan api.SleepStep {
	a := p.agent
	question := api.SleepQuestion{State: q, After: a.cfg.Sleep.After.Milliseconds(), Addr: a.addr.String(), StopFailure: stopFailure}
	if question == p.question {
		return p.steps
	}
	p.stop()
	ctx, p.cancel = context.WithCancel(ctx)
	p.question, p.steps = question, make(chan api.SleepStep, 1)
	go p.poll(ctx, question, p.steps)
	return p.steps
}

// stop ends the open question, and drops its step.
func (p *poller) stop() {
	if p.steps == nil {
		return
	}
	p.cancel()
	for range p.steps {
	}
	p.question, p.steps = api.SleepQuestion{}, nil
}

func (p *poller) close() {
	p.stop()
	p.pops.close()
}

// poll asks until it has sent a step, or ctx ends.
func (p *poller) poll(ctx context.Context, question api.SleepQuestion, steps chan<- api.SleepStep) {
	defer close(steps)
	for failures := 0; ctx.Err() == nil; {
		began := time.Now()
		step, err := p.ask(ctx, question)
		switch {
		case step.Do != "":
			steps <- step
			return
		case err == nil:
			failures = 0
		case errors.As(err, new(*mesh.FieldError)) && question.State == wake.Busy: // a POP that is not upgraded yet needs no such question
			<-ctx.Done()
		case errors.As(err, new(*mesh.FieldError)) && question.StopFailure != "": // nor does it know this field
			question.StopFailure = ""
		case ctx.Err() == nil:
			failures++
			if failures == warnAfterPolls {
				p.agent.log.Warn().Err(err).Msg("no POP tells this agent when to start or stop its backend, retrying")
			}
		}
		loops.Sleep(ctx, loops.BackoffAfter(failures, minPollGap, maxPollGap)-time.Since(began))
	}
}

// ask asks the POP in use once. If that is cut off, it asks another one first.
func (p *poller) ask(ctx context.Context, question api.SleepQuestion) (step api.SleepStep, err error) {
	p.followHeartbeats()
	if p.isCutOff && len(p.pops.clients) > 1 {
		if step := p.visitOtherSide(ctx, question); step.Do != "" {
			return step, nil
		}
	}
	err = p.pops.tryFromCurrent(ctx, api.SleepPollTime+pollGrace, func(ctx context.Context, pop *api.Client) (err error) {
		step, err = pop.AskSleep(ctx, p.agent.id, question)
		if errors.Is(err, api.ErrNotFound) { // another POP may have the row, or be new enough
			return errors.New(err.Error())
		}
		return err
	})
	if ctx.Err() == nil && step.Do == "" {
		p.isCutOff = step.CutOff
	}
	return step, err
}

// visitOtherSide tells another POP the backend's state, and asks it whether its clients wait. The next visit goes to
// the next POP if this one fails or is cut off too.
func (p *poller) visitOtherSide(ctx context.Context, question api.SleepQuestion) api.SleepStep {
	a, count := p.agent, len(p.pops.clients)
	if p.other == p.pops.current {
		p.other = (p.other + 1) % count
	}
	pop := p.pops.clients[p.other]
	visit, cancel := context.WithTimeout(ctx, visitTime)
	defer cancel()
	_, _ = pop.Heartbeat(visit, a.id, api.Heartbeat{Failing: a.failureReason(), Addr: question.Addr}) // a POP that cannot write it still uses it
	hasResponded := visit.Err() == nil
	question.State, question.StopFailure = question.State.ForOtherSide(), ""
	step, err := pop.AskSleep(visit, a.id, question)
	hasHeldQuestion := hasResponded && visit.Err() != nil
	hasFailed := err != nil && !hasHeldQuestion && ctx.Err() == nil
	if hasFailed || step.CutOff {
		p.other = (p.other + 1) % count
	}
	return step
}

// followHeartbeats moves to the POP to which the heartbeats have moved. The poller tries no preferred POP by itself, because
// a silent one would keep the backend from waking for a whole poll.
func (p *poller) followHeartbeats() {
	if inUse := int(p.agent.popInUse.Load()); inUse != p.followed {
		p.followed, p.pops.current = inUse, inUse
	}
}
