package agent

import (
	"cmp"
	"context"
	"net/netip"
	"strings"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/health"
	"github.com/edgeproxy/edgeproxy/health/checker"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// settingsInterval is the time after which the agent asks again for the settings of a check that fails. The service
// may have got a host name since.
const settingsInterval = 2 * time.Second

// sendsRequests reports whether the backend's program sees the check, so that host name and PROXY header matter.
func (a *Agent) sendsRequests() bool {
	return a.cfg.Check.IsHTTP() || a.cfg.Check.IsGRPC() || a.cfg.Check.HasText()
}

// updateCheck makes the check send what the POPs send in theirs. After a change it waits for the first result.
func (a *Agent) updateCheck(ctx context.Context) {
	if a.checker == nil {
		return
	}
	target := checker.Target{ID: a.id, Addr: cmp.Or(a.cfg.CheckAt, a.addr), Check: a.cfg.Check}
	if a.sendsRequests() {
		s, err := a.settings(ctx, a.cfg.Check.Kind)
		if err != nil && a.target.ID != "" {
			return // the last settings stay
		}
		a.addSettings(&target, s)
	}
	if target == a.target {
		return
	}
	a.target = target
	a.checker.Assign([]checker.Target{target})
	a.checker.Hurry([]string{a.id})
	waitForFirstCheck(ctx, a.checker, target)
}

// settings asks the POP in use for the settings of a check. Before the first check it tries the other POPs too.
func (a *Agent) settings(ctx context.Context, kind mesh.CheckKind) (s api.CheckSettings, err error) {
	for i := range a.pops.clients {
		ctx, cancel := context.WithTimeout(ctx, min(a.requestTimeout(), settingsInterval))
		s, err = a.pops.clients[(a.pops.current+i)%len(a.pops.clients)].CheckSettings(ctx, a.id, *cmp.Or(a.cfg.Backend.App, new("")), kind)
		if cancel(); err == nil || a.target.ID != "" {
			break
		}
	}
	return s, err
}

// addSettings adds the settings of the backend's service to a check.
func (a *Agent) addSettings(t *checker.Target, s api.CheckSettings) {
	if t.HTTPS = s.HTTPS; t.Check.Host == "" {
		t.Check.Host, t.Names = s.Host, s.Names
	}
	if t.Addr.Port() == a.addr.Port() { // another port has its own protocol
		version := cmp.Or(*cmp.Or(a.cfg.Backend.ProxyProtocol, new("")), s.ProxyProtocol)
		t.H2C, t.Proxy = s.H2C, map[string]mesh.ProxyVersion{"v1": mesh.ProxyV1, "v2": mesh.ProxyV2}[version]
	}
}

// runChecks runs a checker until stop is called. It outlasts ctx, because a stop that is under way needs the checks.
func runChecks(ctx context.Context, c *checker.Checker) (stop func()) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var running sync.WaitGroup
	running.Go(func() { _ = c.Run(ctx) }) // it returns nil when the context ends
	return func() {
		cancel()
		running.Wait()
	}
}

// waitForFirstCheck waits until the backend's health is known, so that a failed backend is not
// registered as healthy. It gives up soon after the timeout of one check.
func waitForFirstCheck(ctx context.Context, c *checker.Checker, t checker.Target) {
	ctx, cancel := context.WithTimeout(ctx, t.Check.Timeout+2*time.Second)
	defer cancel()
	for !c.State(t.ID).Known {
		select {
		case <-c.Changed():
		case <-ctx.Done():
			return
		}
	}
}

func (a *Agent) healthState() health.State { return a.checker.State(a.id) }

// failureReason returns why the backend cannot take connections, or "" if it can.
func (a *Agent) failureReason() string {
	if reason, _ := a.failing.Load().(string); reason != "" || a.checker == nil {
		return reason
	}
	switch s := a.healthState(); {
	case !s.Known:
		return "no health check result yet"
	case !s.Up && a.sleeper != nil && a.sleeper.lastFailure().IsDown():
		return mesh.Asleep // the sleeper is about to find that too
	case !s.Up:
		return "the health check fails: " + s.Why
	}
	return ""
}

// isAsleep reports whether the agent has last reported its backend as asleep.
func (a *Agent) isAsleep() bool { return strings.HasPrefix(a.lastReported, mesh.Asleep) }

// checkedAddr returns the address to which the check connects.
func (a *Agent) checkedAddr() netip.AddrPort {
	addr := cmp.Or(a.cfg.CheckAt, a.addr)
	return netip.AddrPortFrom(addr.Addr(), cmp.Or(a.cfg.Check.Port, addr.Port()))
}
