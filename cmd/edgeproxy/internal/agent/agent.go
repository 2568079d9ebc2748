// Package agent registers a backend with a mesh of POPs and keeps it registered. An agent runs next
// to its backend, checks its health and sends heartbeats to a POP.
//
//	a, err := agent.New(agent.Config{
//		Backend: api.Registration{ID: &id, App: &app, Region: &region, Addr: &addr},
//		POPs:    []string{"10.0.0.1:8180", "10.0.0.2:8180"}, // the second one is for failover
//		Check:   check, // mesh.ParseCheck
//	}, log)
//	err = a.Run(ctx) // until ctx ends; then unregisters the backend
//
// Run returns an error only if the first registration is rejected: the backend is invalid, an
// operator has created one with the same ID, or the token is wrong. Run retries after all other
// errors, without a limit.
//
// While the health check fails, the heartbeats contain the reason and no POP routes to the backend.
// If the agent is killed, the backend expires after its TTL.
//
// With Config.Sleep, the agent also starts and stops its backend (sleep.go). It leaves the backend as it is when it ends.
package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/health/checker"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/rs/zerolog"
)

const (
	minRetryDelay       = 500 * time.Millisecond // doubles with each failure
	maxRetryDelay       = 15 * time.Second
	maxRequestTimeout   = 5 * time.Second // for one POP
	unregisterTimeout   = 5 * time.Second // for all POPs together
	retryPreferredAfter = time.Minute     // until a failed POP that is earlier in the list is tried again
)

// Config configures an Agent. It needs the ID and address of the backend, and at least one POP.
// A backend without a region gets that of the POP that registers it.
type Config struct {
	Backend     api.Registration
	POPs        []string        // addresses of admin APIs, as host:port or URL; the preferred one first
	Token       string          // for the admin APIs; empty: the run token of a POP of this machine, see api.Dial
	LocalTokens api.LocalTokens // further places to look if Token is empty
	Check       mesh.Check      // health check that the agent runs; zero: none
	CheckAt     netip.AddrPort  // address to check; zero: the backend's address
	Interval    time.Duration   // between heartbeats, at most half the TTL; 0: a third of the TTL
	Sleep       *Sleep          // nil: the backend always runs
}

// Dial returns a client for the admin API at addr that has the agent's token. It sends nothing.
func (c Config) Dial(addr string) (*api.Client, error) {
	pop, err := api.Dial(addr, c.Token)
	if err == nil {
		pop.SetLocalTokens(c.LocalTokens)
	}
	return pop, err
}

// Agent keeps one backend registered.
type Agent struct {
	cfg     Config
	id      string
	log     zerolog.Logger
	addr    netip.AddrPort   // of the backend
	checker *checker.Checker // nil: no health check
	target  checker.Target   // that the checker has
	pops    pops
	sleeper *sleeper // nil without Config.Sleep

	failing    atomic.Value  // string from SetFailing
	failingSet chan struct{} // size 1
	reportNow  chan struct{} // size 1
	popInUse   atomic.Int32  // the index of the POP that has accepted the last report

	ttl            time.Duration // from the latest response of a POP
	everRegistered bool          // at least one registration succeeded
	idTaken        bool          // the latest registration failed because an operator has a backend with this ID
	lastReported   string        // failure reason that the POPs know; "": healthy
	rival          string        // other address with which the ID is registered, as last logged
	intervalWarned bool          // the warning about a too long Interval has been logged
}

// New returns an agent. It connects to no POP before Run.
func New(cfg Config, log zerolog.Logger) (*Agent, error) {
	if cfg.Backend.ID == nil || cfg.Backend.Addr == nil {
		return nil, errors.New("cannot start the agent: the backend needs an ID and an address")
	}
	addr, err := netip.ParseAddrPort(*cfg.Backend.Addr)
	if err != nil {
		return nil, fmt.Errorf("invalid backend address: %w", err)
	}
	a := &Agent{cfg: cfg, addr: addr, id: *cfg.Backend.ID, log: log.With().Str("component", "agent").Str("backend", *cfg.Backend.ID).Logger(), ttl: mesh.DefaultTTL}
	a.failingSet, a.reportNow = make(chan struct{}, 1), make(chan struct{}, 1)
	if a.pops, err = dialPOPs(cfg); err != nil {
		return nil, err
	}
	if cfg.Check.Kind != "" && cfg.Check.Kind != mesh.CheckOff {
		checkLog := log.With().Str("component", "agent").Logger()
		if cfg.Sleep != nil {
			checkLog = zerolog.Nop() // a closed port is no warning, and recordReport logs each change
		}
		a.checker = checker.New(checker.Config{}, checkLog)
	}
	if cfg.Sleep != nil {
		if a.sleeper, err = newSleeper(a); err != nil {
			return nil, err
		}
	}
	return a, nil
}

// SetFailing takes the backend out of routing for a reason that its check does not see, until it is called
// with "". It is safe for concurrent use, also before Run.
func (a *Agent) SetFailing(reason string) {
	a.failing.Store(reason)
	loops.Wake(a.failingSet)
}

// ReportNow makes Run send the next heartbeat or registration at once. It is safe for concurrent use.
func (a *Agent) ReportNow() { loops.Wake(a.reportNow) }

// ErrRestart is a cause for the end of Run's context with which the backend stays registered.
var ErrRestart = errors.New("the agent restarts")

// Run keeps the backend registered until ctx ends, then unregisters it and returns nil. It returns
// an error if the first registration is rejected.
func (a *Agent) Run(ctx context.Context) error {
	defer a.pops.close()
	changed := make(<-chan struct{}) // without a checker nothing is sent
	if a.checker != nil {
		defer runChecks(ctx, a.checker)()
		changed = a.checker.Changed()
	}
	if a.sleeper != nil {
		defer a.beginSleep(ctx)()
	}
	defer a.unregister(ctx)
	return a.keepRegistered(ctx, changed)
}

// keepRegistered registers the backend and sends heartbeats until ctx ends. If a POP does not know
// the backend any more, it registers the backend again. It returns an error if the first
// registration is rejected.
func (a *Agent) keepRegistered(ctx context.Context, changed <-chan struct{}) error {
	registered, failures := false, 0
	for ctx.Err() == nil {
		a.updateCheck(ctx)
		if ctx.Err() != nil {
			return nil
		}
		err := a.report(ctx, &registered)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil && !a.everRegistered && isPermanent(err) {
			return rejection{a.id, err}
		}
		if err == nil {
			a.updateReadiness(ctx) // after the report, for which clients may wait
		}
		delay := a.heartbeatInterval()
		if a.sendsRequests() && !a.healthState().Up && !a.isAsleep() {
			delay = min(delay, settingsInterval)
		}
		if err != nil {
			delay = a.retryDelay(failures)
			failures++
			a.log.Warn().Err(err).Dur("again_ms", delay).Msg("no POP accepts the registration or heartbeat of this backend, retrying")
		} else if failures > 0 {
			failures = 0
			a.log.Info().Msg("a POP now accepts this backend")
		}
		a.wait(ctx, delay, changed, err == nil)
	}
	return nil
}

// wait waits for the duration d. If the last report succeeded, it returns early when the backend
// becomes healthy or unhealthy.
func (a *Agent) wait(ctx context.Context, d time.Duration, changed <-chan struct{}, reported bool) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
			return
		case <-a.reportNow:
			return
		case <-changed:
		case <-a.failingSet:
		}
		if reported && (a.failureReason() == "") != (a.lastReported == "") {
			return
		}
	}
}

// report sends a heartbeat if the backend is registered. Otherwise, or if the POP does not know the
// backend, it registers the backend. Both say whether the backend fails its check, and get the TTL for
// the next heartbeats. report updates *registered, and records the result for the agent's status.
func (a *Agent) report(ctx context.Context, registered *bool) error {
	failing := a.failureReason()
	if *registered {
		err := a.pops.tryInTurn(ctx, a.requestTimeout(), func(ctx context.Context, pop *api.Client) error {
			response, err := pop.Heartbeat(ctx, a.id, api.Heartbeat{Failing: failing, Addr: a.addr.String()})
			if response.Addr != "" && response.Addr != a.rival {
				a.log.Error().Str("addr", response.Addr).Msg("backend ID is registered with another address, so this backend gets no clients: give each agent its own --id")
			}
			a.rival = response.Addr
			if err == nil && response.TTL > 0 {
				a.ttl = time.Duration(response.TTL) * time.Second
			}
			return err
		})
		if !errors.Is(err, api.ErrNotFound) {
			a.recordReport(err, failing)
			return err
		}
		*registered = false
		a.log.Info().Msg("the POP no longer knows the backend, registering again")
	}
	registration := a.cfg.Backend
	registration.Failing = failing
	popAddr := ""
	// If ctx ends now, the POP may still write the registration. Wait for its answer, to unregister the backend.
	graceCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(time.Second, cancel) })()
	err := a.pops.tryInTurn(graceCtx, a.requestTimeout(), func(ctx context.Context, pop *api.Client) error {
		b, err := a.register(ctx, pop, registration)
		if err == nil {
			popAddr, a.everRegistered, *registered = pop.Addr(), true, true // here, because try may fail if ctx ends now
			if b.TTL > 0 {
				a.ttl = time.Duration(b.TTL) * time.Second
			}
		}
		return err
	})
	if err == nil || isPermanent(err) {
		a.idTaken = errors.Is(err, api.ErrExists)
	}
	a.recordReport(err, failing)
	if err == nil {
		a.log.Info().Str("pop", popAddr).Dur("ttl_ms", a.ttl).Dur("interval_ms", a.heartbeatInterval()).Str("failing", failing).Msg("backend registered")
	}
	return err
}

// register sends a registration to one POP. A private backend then keeps its region, because the agent may later
// fail over to a POP in another network.
func (a *Agent) register(ctx context.Context, pop *api.Client, registration api.Registration) (api.Backend, error) {
	b, err := pop.Register(ctx, registration)
	for _, text := range b.Warnings {
		a.log.Warn().Str("text", text).Msg("the POP warns about this backend")
	}
	if mesh.ReachIsRegion(b.POP) { // also if an operator has set it
		a.cfg.Backend.Region = new(string(mesh.ReachRegion(b.POP)))
	}
	return b, err
}

// recordReport remembers the failure reason that was sent to a POP, unless sending it failed with
// err. It logs a change of the reason, and once that the configured interval is too long.
func (a *Agent) recordReport(err error, failing string) {
	if err != nil {
		return
	}
	switch {
	case failing == a.lastReported:
	case a.sleeper != nil:
		a.log.Info().Str("state", cmp.Or(failing, mesh.BackendUp)).Msg("backend state changed, reported to the POP")
	default:
		a.log.Info().Str("failing", failing).Msg("backend health changed, reported to the POP")
	}
	a.lastReported = failing
	a.popInUse.Store(int32(a.pops.current))
	if a.cfg.Interval > a.ttl/2 && !a.intervalWarned {
		a.intervalWarned = true
		a.log.Warn().Dur("interval_ms", a.cfg.Interval).Dur("ttl_ms", a.ttl).Msg("heartbeat interval is too long for the POP's heartbeat TTL, so the agent sends heartbeats more often")
	}
}

// heartbeatInterval returns the time until the next heartbeat. It is up to 10 % shorter at random,
// so that agents that started together do not all send at the same time.
func (a *Agent) heartbeatInterval() time.Duration {
	d := min(a.cfg.Interval, a.ttl/2) // one heartbeat may be late or lost
	if d <= 0 {
		d = a.ttl / 3
	}
	return d - time.Duration(rand.Int64N(int64(d)/10+1))
}

// requestTimeout returns the time that one POP has to respond.
func (a *Agent) requestTimeout() time.Duration {
	return min(max(a.ttl/6, time.Second), maxRequestTimeout)
}

// retryDelay returns the time until the next attempt after a number of earlier failures.
func (a *Agent) retryDelay(failures int) time.Duration {
	d := min(loops.BackoffAfter(failures, minRetryDelay, maxRetryDelay), max(a.ttl/3, minRetryDelay))
	return d/2 + rand.N(d/2+1)
}

// unregister removes the backend from the mesh, if it was registered. It does not remove a backend
// with the same ID that belongs to an operator or has another address.
func (a *Agent) unregister(ctx context.Context) {
	if !a.everRegistered || a.idTaken || context.Cause(ctx) == ErrRestart {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), unregisterTimeout)
	defer cancel()
	err := a.pops.tryInTurn(ctx, unregisterTimeout/2, func(ctx context.Context, pop *api.Client) error { return pop.Unregister(ctx, a.id, a.addr) })
	if errors.Is(err, api.ErrExists) {
		a.log.Info().Err(err).Msg("backend not unregistered: its ID now belongs to another backend, which stays registered")
		return
	}
	if err != nil && !errors.Is(err, api.ErrNotFound) {
		a.log.Warn().Err(err).Dur("ttl_ms", a.ttl).Msg("cannot unregister the backend, it will expire after its TTL because its heartbeats stop")
		return
	}
	a.log.Info().Msg("backend unregistered")
}

// isPermanent reports whether a retry cannot succeed.
func isPermanent(err error) bool {
	return errors.Is(err, api.ErrExists) || errors.Is(err, api.ErrToken) || errors.As(err, new(*mesh.FieldError))
}

// rejection is the error of Run. It does not wrap its cause, or the command would report wrong usage.
type rejection struct {
	id    string
	cause error
}

func (r rejection) Error() string {
	return fmt.Sprintf("cannot register backend %s: %v", r.id, r.cause)
}

// RejectedField returns the field of the registration that the POP calls invalid, or "".
func (r rejection) RejectedField() string {
	if e, ok := errors.AsType[*mesh.FieldError](r.cause); ok {
		return e.Field
	}
	return ""
}
