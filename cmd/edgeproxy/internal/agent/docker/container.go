package docker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/cmd/edgeproxy/internal/agent"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"
)

const (
	probeTimeout = 250 * time.Millisecond
	startTime    = 10 * time.Second // after this time, a port that does not answer is reported
	stopTime     = 5 * time.Minute  // a container that outlives its stop signal by this time gets clients again
)

// container is one run of a container, from its start to its end.
type container struct {
	name, backendID string
	machine         string // see details.addresses
	candidates      []candidate
	log             zerolog.Logger
	stop            context.CancelFunc
	stopped         <-chan struct{} // closed by stop, and if the POP rejects the container
	done            chan struct{}   // closed when it is unregistered
	answered        atomic.Value    // string: the address that has answered and is in use
	problem         atomic.Value    // string: why it is not registered

	// Only for the goroutine that follows Docker.
	details     details
	signalledAt time.Time // when it got its stop signal
}

// candidate is an address at which a container can be registered, with the agent for that.
type candidate struct {
	addr  string
	agent *agent.Agent
}

// start registers a container in the background, after its previous run is unregistered.
func (w *watcher) start(ctx context.Context, d details, previous *container) *container {
	ctx, stop := context.WithCancel(ctx)
	c := &container{
		name: strings.TrimPrefix(d.Name, "/"), backendID: d.backendID(*w.cfg.Agent.Backend.ID), machine: sourceIP(w.cfg.Agent.POPs[0]),
		details: d, stop: stop, stopped: ctx.Done(), done: make(chan struct{}),
	}
	c.log = w.log.With().Str("container", c.name).Logger()
	var err error
	if c.candidates, err = d.candidates(w.cfg.Agent, c.machine, c.log); err != nil {
		c.complain("container is not registered: correct its labels", err)
	}
	if previous != nil && previous.details.State.StartedAt == d.State.StartedAt {
		c.signalledAt = previous.signalledAt
	}
	c.reportHealth()
	w.running.Go(func() {
		defer close(c.done)
		if previous != nil {
			<-previous.done
		}
		if err := c.register(ctx); err != nil {
			c.complain("the POP rejects the container, retrying within 30 s", err)
			stop()
		}
	})
	return c
}

// complain logs why the container gets no clients, and keeps that for a warning of status.
func (c *container) complain(message string, err error) {
	c.log.Error().Err(err).Msg(message)
	c.problem.Store(fmt.Sprintf("%s: %s: %v", c.name, message, err))
}

// register keeps a container registered at the first address that answers and that the POP accepts. It returns an
// error if the POP refuses something else than an address, or the last resort while no other address answers.
func (c *container) register(ctx context.Context) (refusals error) {
	for left := slices.Clone(c.candidates); len(left) > 0; {
		i := c.awaitAnswer(ctx, left)
		if i < 0 {
			return nil
		}
		tried := left[i]
		err := tried.agent.Run(ctx)
		if err == nil {
			return nil
		}
		answered, field := c.answered.Swap("") == tried.addr, rejectedField(err)
		if field != "addr" && field != "local" { // the token, for example
			return err
		}
		left, refusals = slices.Delete(left, i, i+1), errors.Join(refusals, err)
		if i < len(left) || firstAnswer(left) >= 0 { // a published port answers before the app does
			c.log.Info().Err(err).Str("addr", tried.addr).Msg("the POP refuses an address of the container, trying the others")
			continue
		}
		if answered && strings.HasPrefix(tried.addr, "127.") && field == "addr" {
			return fmt.Errorf("it answers only at %s: let it listen on 0.0.0.0, or set allow_backends: 127.0.0.1/32 at the POP: %w", tried.addr, refusals)
		}
		break
	}
	return refusals
}

// rejectedField returns the field of the registration that an error of agent.Run is about, or "".
func rejectedField(err error) string {
	var rejection interface{ RejectedField() string }
	if errors.As(err, &rejection) {
		return rejection.RejectedField()
	}
	return ""
}

// awaitAnswer returns the index of the first candidate that accepts a connection, or -1 if ctx ends. It returns 0
// after startTime if there is only one: the POPs then show the container as failing.
func (c *container) awaitAnswer(ctx context.Context, candidates []candidate) int {
	for began, warned := time.Now(), false; ; {
		if i := firstAnswer(candidates); i >= 0 {
			c.answered.Store(candidates[i].addr)
			c.problem.Store("")
			return i
		}
		if time.Since(began) > startTime && !warned {
			const message = "container does not answer: check its label edgeproxy.port, and that its app listens on 0.0.0.0"
			c.log.Warn().Msg(message)
			if warned = true; len(candidates) == 1 {
				return 0
			}
			c.problem.Store(c.name + ": " + message)
		}
		if !loops.Sleep(ctx, min(time.Since(began)/4+20*time.Millisecond, probeTimeout)) {
			return -1
		}
	}
}

// firstAnswer returns the index of the first candidate that accepts a connection, or -1.
func firstAnswer(candidates []candidate) int {
	return slices.IndexFunc(candidates, func(at candidate) bool {
		conn, err := net.DialTimeout("tcp", at.addr, probeTimeout)
		if err == nil {
			conn.Close()
		}
		return err == nil
	})
}

func (c *container) isStopped() bool {
	select {
	case <-c.stopped:
		return true
	default:
		return false
	}
}

// isCurrent reports whether c is not stopped, and d describes the same run with the address that is in use. While
// none has answered, all addresses must be the same.
func (c *container) isCurrent(d details) bool {
	if c.isStopped() || d.State.StartedAt != c.details.State.StartedAt {
		return false
	}
	port, _ := d.port() // start has reported an error
	all := d.addresses(port, c.machine)
	if inUse, _ := c.answered.Load().(string); inUse != "" {
		return slices.ContainsFunc(all, func(a address) bool { return a.addr == inUse })
	}
	return slices.Equal(all, c.details.addresses(port, c.machine))
}

func (c *container) reportHealth() {
	reason := ""
	switch state := c.details.State; {
	case time.Since(c.signalledAt) < stopTime:
		reason = "its container is stopping"
	case state.Status != "running":
		reason = "its container is " + state.Status
	case state.Health.Status == "starting", state.Health.Status == "unhealthy":
		reason = "Docker's health check: " + state.Health.Status
	}
	for _, candidate := range c.candidates {
		candidate.agent.SetFailing(reason)
	}
}

// stops reports whether the signal with this number ends a container. stopSignal is a number or a name.
func stops(number, stopSignal string) bool {
	name := "SIG" + strings.TrimPrefix(strings.ToUpper(cmp.Or(stopSignal, "TERM")), "SIG")
	return number == "9" || number == stopSignal || number == strconv.Itoa(int(unix.SignalNum(name)))
}
