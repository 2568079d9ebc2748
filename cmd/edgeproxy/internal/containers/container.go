package containers

import (
	"cmp"
	"context"
	"errors"
	"net"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/agent"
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
	details     details
	candidates  []candidate
	signalledAt time.Time // when it got its stop signal
	stop        context.CancelFunc
	stopped     <-chan struct{} // closed by stop, and if the POP rejects the container
	done        chan struct{}   // closed when it is unregistered
}

// candidate is an address at which a container can be registered, with the agent for that.
type candidate struct {
	addr  string
	agent *agent.Agent
}

// start registers a container in the background, after its previous run is unregistered.
func (w *watcher) start(ctx context.Context, d details, previous *container) *container {
	ctx, stop := context.WithCancel(ctx)
	log := w.log.With().Str("container", strings.TrimPrefix(d.Name, "/")).Logger()
	candidates, err := d.candidates(w.cfg.Agent, log)
	if err != nil {
		log.Error().Err(err).Msg("container is not registered: correct its labels")
	}
	c := &container{details: d, candidates: candidates, stop: stop, stopped: ctx.Done(), done: make(chan struct{})}
	c.reportHealth()
	w.running.Go(func() {
		defer close(c.done)
		if previous != nil {
			<-previous.done
		}
		if err := register(ctx, slices.Clone(candidates), log); err != nil {
			log.Error().Err(err).Msg("the POP rejects the container, retrying within 30 s")
			stop()
		}
	})
	return c
}

// register keeps a container registered at the first address that answers and that the POP accepts.
func register(ctx context.Context, candidates []candidate, log zerolog.Logger) (refusals error) {
	for len(candidates) > 0 {
		i := awaitAnswer(ctx, candidates, log)
		err := candidates[i].agent.Run(ctx)
		if err == nil {
			return nil
		}
		candidates, refusals = slices.Delete(candidates, i, i+1), errors.Join(refusals, err)
	}
	return refusals
}

// awaitAnswer returns the index of the first candidate that accepts a connection. It returns 0 when ctx
// ends, and after startTime if there is only one: the POPs then show the container as failing.
func awaitAnswer(ctx context.Context, candidates []candidate, log zerolog.Logger) int {
	warning := time.AfterFunc(startTime, func() {
		log.Warn().Msg("container does not answer: check its label edgeproxy.port, and that its app listens on 0.0.0.0")
	})
	defer warning.Stop()
	for began := time.Now(); len(candidates) > 1 || time.Since(began) <= startTime; {
		for i, c := range candidates {
			if conn, err := net.DialTimeout("tcp", c.addr, probeTimeout); err == nil {
				conn.Close()
				return i
			}
		}
		if !sleep(ctx, min(time.Since(began)/4+20*time.Millisecond, probeTimeout)) {
			break
		}
	}
	return 0
}

// isCurrent reports whether d describes the same run at the same addresses, and c is not stopped.
func (c *container) isCurrent(d details) bool {
	select {
	case <-c.stopped:
		return false
	default:
		return d.State.StartedAt == c.details.State.StartedAt && reflect.DeepEqual(d.NetworkSettings, c.details.NetworkSettings)
	}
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
