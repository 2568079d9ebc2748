package monitor

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/internal/sys"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"golang.org/x/sync/errgroup"
)

const (
	probeInterval = 5 * time.Second // between two probes that have the same result
	lostAfter     = 3               // failed probes in a row
	maxProbes     = 16              // at a time
	maxProbed     = 32              // backends of an app, the first that clients would get

	unreachedBackends = "backends" // mesh.Fault.Unreached for the backends of an app
)

var probeCheck = mesh.Check{Kind: mesh.CheckTCP, Timeout: 1900 * time.Millisecond} // enough for a second SYN

// probe finds out whether this POP reaches the backends of an app, or a public address.
type probe struct {
	run      func(ctx context.Context, p *probe) error
	fault    mesh.Fault // of the last failure
	misses   int        // from lostAfter on, the fault is reported
	reached  bool       // at any time
	stale    bool       // the fault may name a backend or an address that is gone
	due      time.Time
	wantedAt time.Time // when its app or address was last among those to probe
}

// probes are the probes of a POP, by their fault without a text.
type probes map[mesh.Fault]*probe

// want keeps a probe running.
func (all probes) want(key mesh.Fault, now time.Time, run func(context.Context, *probe) error) {
	if all[key] == nil {
		all[key] = &probe{fault: key}
	}
	all[key].run, all[key].wantedAt = run, now
}

// update runs the probe. A failure is repeated at once until it is certain. A lasting fault ends after two successes.
func (p *probe) update(ctx context.Context, now time.Time) {
	err := p.run(ctx, p)
	switch {
	case sys.IsExhausted(err), ctx.Err() != nil: // says nothing about the network
	case err == nil && p.misses > lostAfter:
		p.misses = lostAfter
	case err == nil:
		p.misses, p.reached = 0, true
	case p.misses < lostAfter:
		p.misses, p.fault.Error = p.misses+1, mesh.NewFault("", "", err.Error()).Error
		return
	case p.stale:
		p.stale, p.fault.Error = false, mesh.NewFault("", "", err.Error()).Error
		fallthrough
	default: // the text stays, because other POPs are sent each new one
		p.misses = lostAfter + 1
	}
	p.due = now.Add(probeInterval)
}

// WatchReach keeps Unreached up to date until ctx ends. If always is false, an app is probed only after a client has
// failed to connect or a check of this POP has failed.
func (m *Monitor) WatchReach(ctx context.Context, pops poplist.Source, always bool) {
	all := probes{}
	for _, f := range m.Unreached() {
		all[mesh.Fault{App: f.App, Unreached: f.Unreached}] = &probe{fault: f, misses: lostAfter, reached: true, wantedAt: time.Now()}
	}
	ticker := loops.NewTicker(time.Second)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		now := time.Now()
		m.wantApps(all, always, now)
		m.wantAddresses(all, pops.POPs(), now)
		m.unreached.Store(new(all.runDue(ctx, now)))
		m.reached.Store(new(all.reachedApps()))
	}
}

// runDue runs the probes that are due, and returns the faults, those of addresses first. Backends without an app
// have none, because a fault without an app is one of an address.
func (all probes) runDue(ctx context.Context, now time.Time) (faults []mesh.Fault) {
	maps.DeleteFunc(all, func(_ mesh.Fault, p *probe) bool { return now.Sub(p.wantedAt) > 24*time.Hour })
	var g errgroup.Group
	g.SetLimit(maxProbes)
	for _, p := range all {
		if p.wantedAt.Equal(now) && !now.Before(p.due) {
			g.Go(func() error { p.update(ctx, now); return nil })
		}
	}
	_ = g.Wait() // none fails
	for key, p := range all {
		if key != (mesh.Fault{Unreached: unreachedBackends}) && p.misses >= lostAfter && now.Sub(p.wantedAt) < 2*probeInterval {
			faults = append(faults, p.fault)
		}
	}
	slices.SortFunc(faults, func(a, b mesh.Fault) int {
		return cmp.Or(cmp.Compare(a.App, b.App), cmp.Compare(a.Unreached, b.Unreached))
	})
	return faults
}

// reachedApps returns whether this POP reaches each app. An app is missing until its first probe has ended.
func (all probes) reachedApps() map[string]bool {
	apps := map[string]bool{}
	for key, p := range all {
		if key.Unreached == unreachedBackends && (p.reached || p.misses > 0) {
			apps[key.App] = p.reached && p.misses < lostAfter
		}
	}
	return apps
}

// ServesApp reports whether this POP reaches a backend of any app that gets clients. Its own probes count more
// than the health checks, which other POPs may make: those may reach a backend that this POP does not, or the reverse.
func (m *Monitor) ServesApp(now time.Time) bool {
	byProbe := *cmp.Or(m.reached.Load(), new(map[string]bool))
	for name := range m.router.Snapshot().Backends.Apps() {
		app := m.App(name, now)
		if app.Serving+len(app.Down) == 0 {
			continue
		}
		reached, probed := byProbe[name]
		if !probed { // the previous process may know
			reached = app.Serving > 0 && !slices.ContainsFunc(m.Unreached(), func(f mesh.Fault) bool { return f.App == name && f.Unreached == unreachedBackends })
		}
		if reached && (app.Serving > 0 || len(m.router.Usable(name, 1, now)) > 0) {
			return true
		}
	}
	return false
}

// Unreached returns a fault for each app of which this POP reaches no backend, and for each public address that it has
// reached before and reaches no more. Until the first probes have ended, it returns those of the previous process.
func (m *Monitor) Unreached() []mesh.Fault {
	if faults := m.unreached.Load(); faults != nil {
		return *faults
	}
	return slices.DeleteFunc(slices.Clone(m.router.Snapshot().Faults), func(f mesh.Fault) bool { return f.POP != m.self.Node || f.Unreached == "" })
}

// wantApps adds a probe for each app, or if always is false, for each one whose probe may fail.
func (m *Monitor) wantApps(all probes, always bool, now time.Time) {
	snap := m.router.Snapshot()
	if snap != m.probedAt {
		if m.probedAt != nil {
			all.retryMoved(m.probedAt, snap)
		}
		m.probedAt = snap
		for key, p := range all {
			p.stale = key.Unreached == unreachedBackends
		}
	}
	var apps []string
	if always {
		apps = slices.Collect(snap.Backends.Apps())
		for i := range snap.Services {
			apps = append(apps, snap.Services[i].App)
		}
	} else {
		apps = m.suspectedApps(all, snap)
	}
	for _, app := range apps {
		all.want(mesh.Fault{App: app, Unreached: unreachedBackends}, now, func(ctx context.Context, p *probe) error {
			return m.probeApp(ctx, app, always, p.misses > 0)
		})
	}
}

// retryMoved makes the probes due that lead to a backend with a new address. One success then ends their fault,
// because the failures were those of another server.
func (all probes) retryMoved(before, snap *mesh.Snapshot) {
	apps := map[string]bool{}
	for old, b := range snap.Backends.Since(before.Backends) {
		if old != nil && b != nil && mesh.ServersDiffer(old, b) {
			apps[b.App] = true
		}
	}
	for moved := range apps {
		for _, app := range append(dispatch.Senders(snap, moved), moved) {
			if p := all[mesh.Fault{App: app, Unreached: unreachedBackends}]; p != nil {
				p.misses, p.due = min(p.misses, lostAfter), time.Time{}
			}
		}
	}
}

// suspectedApps returns the apps whose last probe has failed, or with a backend that has failed a connect or a check of
// this POP. It adds the services that send clients there. An app may come twice.
func (m *Monitor) suspectedApps(all probes, snap *mesh.Snapshot) (apps []string) {
	m.mu.Lock()
	ids := slices.AppendSeq(m.router.Failing(), maps.Keys(m.own.failing))
	m.mu.Unlock()
	failing := map[string]bool{}
	for _, id := range ids {
		if b, ok := snap.Backend(id); ok && b.App != "" { // the probe of the app without a name is for ServesApp only
			failing[b.App] = true
		}
	}
	for app := range failing {
		apps = append(append(apps, app), dispatch.Senders(snap, app)...)
	}
	for key, p := range all {
		if key.Unreached == unreachedBackends && key.App != "" && p.misses > 0 {
			apps = append(apps, key.App)
		}
	}
	return apps
}

// probeApp returns an error if this POP reaches none of the backends that clients of the app would get. Unless that
// is suspected, it connects to the first backend only, and to none if a client has just done so.
func (m *Monitor) probeApp(ctx context.Context, app string, always, suspected bool) error {
	now := time.Now()
	if m.router.IsAllAsleep(app) {
		return nil
	}
	isOfSleeper := func(b *mesh.Backend) bool { return m.router.Snapshot().SleeperAt(b) != nil }
	backends := slices.DeleteFunc(m.router.Usable(app, maxProbed, now), isOfSleeper)
	for _, b := range backends {
		at, failures := m.router.LastConnect(b.ID)
		if failures == 0 && now.Sub(at) < time.Second {
			return nil
		}
		suspected = suspected || failures > 0 && now.Sub(at) < 2*probeInterval || m.failsOwnCheck(b.ID)
	}
	if len(backends) == 0 || !always && !suspected {
		return nil
	}
	if !suspected {
		backends = backends[:1]
	}
	results := make(chan error, len(backends))
	for _, b := range backends {
		go func() { results <- m.probeBackend(ctx, b) }()
	}
	var err error
	for range backends {
		if err = <-results; err == nil {
			return nil
		}
	}
	return fmt.Errorf("the POP reaches none of the backends of %s (%w)", app, err)
}

func (m *Monitor) failsOwnCheck(id string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.own.failing[id]
}

// probeBackend connects to a backend. If its checks are off or it is behind another POP, the clients' connects of
// the last minute and that POP's checks decide.
func (m *Monitor) probeBackend(ctx context.Context, b *mesh.Backend) error {
	m.mu.Lock()
	check, down := m.checkOfLocked(b), m.downLocked(b.ID)
	m.mu.Unlock()
	if check.Kind != mesh.CheckOff && b.Through == "" {
		if err := m.checkOnce(ctx, Target(m.router.Snapshot(), b, probeCheck)); err != nil {
			return fmt.Errorf("%s: %w", b.ID, err)
		}
	} else if at, failures := m.router.LastConnect(b.ID); down || failures >= lostAfter && time.Since(at) < time.Minute {
		return fmt.Errorf("backend %s: connection attempts fail", b.ID)
	}
	return nil
}
