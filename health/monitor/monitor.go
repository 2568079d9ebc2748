// Package monitor finds out which backends are down: it checks those that are assigned to this POP,
// exchanges the results with the other POPs, and passes the combined result to the router.
//
//	m := monitor.New(monitor.Config{Self: self, Incarnation: 7, DefaultCheck: check}, router, overlay, feed, log)
//	go m.Run(ctx)
//	m.SetMembers(pops)             // after each change of the membership
//	m.FollowSnapshot(added, now)   // after each new snapshot
//	m.AddChanges(&load, now)       // to each load report for the other POPs
//	m.MergeRemote(peer, load, now) // for each load report from another POP
//	verdicts := m.Verdicts("web-1")
//
// Every backend is checked by one or two POPs, which all POPs choose in the same way. A backend that
// only one POP reaches is checked by that POP, and counts as down while that POP does not answer. The same
// holds for the POPs of a region. A POP also checks an address of a host name that the checkers may not use (names.go).
//
// A Prober sends GET / to the backends of HTTP services, for alerts and for outlier ejection (prober.go).
//
// The pure package edgeproxy/health assigns the checks to POPs, and decides if their verdicts
// disagree. Package edgeproxy/health/checker makes the checks.
//
// Outliers decides which backends are ejected (outliers.go, comparison.go). LoginTrials finds login servers that admit requests
// without credentials (logins.go). Queues finds backends at which affinity keeps requests waiting (queues.go).
package monitor

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/health"
	"github.com/edgeproxy/edgeproxy/health/checker"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/internal/sorted"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/dialer"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
	"github.com/rs/zerolog"
)

// updateInterval is the time between two checks for suspected backends and expired leases.
const updateInterval = reports.Every

// Config configures a Monitor.
type Config struct {
	Self         mesh.POP
	Incarnation  uint64                                       // of this process; later processes have greater numbers
	DefaultCheck mesh.Check                                   // for backends that have no check of their own
	Sockets      dialer.Sockets                               // may be nil
	TryPHP       func(ctx context.Context, addr string) error // may be nil
	POPs         poplist.Source                               // may be nil if no backend has a region as its POP
}

// EventFeed sends the health of backends to the clients that watch it.
type EventFeed interface {
	UpdateHealth(states []api.HealthState, now time.Time)
}

// Monitor checks the backends that are assigned to this POP, and passes the combined result of all
// POPs' checks to the router. It is safe for concurrent use.
type Monitor struct {
	self        mesh.POP
	incarnation uint64
	router      *route.Router
	feed        EventFeed
	pops        poplist.Source
	names       Names
	checker     *checker.Checker
	onDoubt     func(ids []string)
	wakeup      chan struct{} // size 1: the snapshot, the members or a setting changed
	idleTimeout atomic.Int64  // see SetIdleTimeout

	unreached atomic.Pointer[[]mesh.Fault]
	reached   atomic.Pointer[map[string]bool] // see probes.reachedApps
	probedAt  *mesh.Snapshot                  // at the last call of wantApps; used by WatchReach only

	withPolicy []*mesh.Backend // with a check policy, and checked by this POP; used by Run only
	mustMerge  bool            // this POP's verdicts may have changed; used by Run only

	mu           sync.Mutex
	defaultCheck mesh.Check
	board        *health.Aggregator
	seq          uint64
	answersDue   time.Time            // poplist.AnswerTime after the start of Run
	silentBefore []string             // see InheritSilentWays
	stoppingAt   time.Time            // when SetStopping was called
	members      []mesh.POP           // other POPs that are alive
	aliveSince   map[string]time.Time // of each of members
	remote       mesh.Backends        // that only another POP reaches
	own          ownVerdicts
	suspects     map[string]bool               // backends to which this POP's clients could not connect, for the other POPs
	checkers     []mesh.POP                    // POPs among which the backends are divided
	assignedFrom *mesh.Snapshot                // snapshot that the assignment was made from
	unreachable  map[string]health.Verdict     // backends that only another POP reaches, which does not answer
	judged       map[string]route.HealthStatus // as the router has it, for backends with a check policy
	movedAt      map[string]time.Time          // when such a backend got a new address, while only this POP's verdict counts
	lingering    map[string]time.Time          // until when each replica behind another POP stays without a verdict
	stale        []string                      // backends whose checks must be assigned again; may have duplicates

	results        sorted.Map[*sqlite.Verdict] // as CheckResults has last returned them
	changedResults map[string]bool             // the backends for which results may be out of date
}

// New returns a monitor that checks nothing until Run is called.
func New(cfg Config, router *route.Router, overlay dialer.Overlay, feed EventFeed, log zerolog.Logger) *Monitor {
	m := &Monitor{
		self: cfg.Self, incarnation: cfg.Incarnation, defaultCheck: cfg.DefaultCheck, router: router, feed: feed,
		pops: cfg.POPs, onDoubt: func([]string) {},
		wakeup: make(chan struct{}, 1), board: health.NewBoard(), own: newOwnVerdicts(), changedResults: map[string]bool{}, suspects: map[string]bool{},
		judged: map[string]route.HealthStatus{}, movedAt: map[string]time.Time{}, lingering: map[string]time.Time{},
	}
	checks := checker.Config{Overlay: overlay, Sockets: cfg.Sockets, TryPHP: cfg.TryPHP, Busy: m.busy}
	m.checker = checker.New(checks, log.With().Str("component", "health").Logger())
	return m
}

// Run checks backends until ctx ends.
func (m *Monitor) Run(ctx context.Context) {
	m.mu.Lock()
	m.answersDue = time.Now().Add(poplist.AnswerTime)
	m.mu.Unlock()
	var checks sync.WaitGroup
	defer checks.Wait()
	checks.Go(func() { _ = m.checker.Run(ctx) }) // returns nil when ctx ends
	ticker := loops.NewTicker(updateInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.wakeup:
		case <-m.checker.Changed():
			m.mustMerge = true
		case <-ticker.C:
		}
		m.update(time.Now())
	}
}

// update makes the checks follow the snapshot, and the router follow the verdicts.
func (m *Monitor) update(now time.Time) {
	m.suspect(m.router.Suspects())
	unjudged := m.assignChecks(now)
	m.applyVerdicts(m.updateUnreachable(now), now)
	m.applyVerdicts(m.mergeLocal(now), now)
	m.applyVerdicts(m.outdated(), now)
	m.onDoubt(m.expireLingering(now))
	m.checkAwaited()
	m.updateRouter(unjudged, now)
}

// FollowSnapshot is called after each new snapshot of the router, with the backends that are new or have another app.
// Run can skip a snapshot. It would then miss a backend that went and returned, and whose verdict the router has forgotten.
func (m *Monitor) FollowSnapshot(added []string, now time.Time) {
	m.publish(added, now)
	m.mu.Lock()
	m.stale = append(m.stale, added...)
	m.mu.Unlock()
	m.Signal()
}

// Signal makes Run assign the checks again soon.
func (m *Monitor) Signal() {
	loops.Wake(m.wakeup)
}

// SetMembers sets the other POPs that are alive, sorted by name.
func (m *Monitor) SetMembers(members []mesh.POP) {
	m.mu.Lock()
	since := make(map[string]time.Time, len(members))
	for _, p := range members {
		since[p.Node] = cmp.Or(m.aliveSince[p.Node], time.Now())
	}
	m.members, m.aliveSince = members, since
	m.mu.Unlock()
	m.Signal()
}

// SetDefaultCheck changes the check of backends that have none of their own.
func (m *Monitor) SetDefaultCheck(c mesh.Check) {
	m.mu.Lock()
	m.defaultCheck, m.assignedFrom = c, nil
	m.mu.Unlock()
	m.Signal()
}

// Checks returns the number of checks by this POP that succeeded and that failed.
func (m *Monitor) Checks() (ok, failed uint64) {
	return m.checker.OK.Load(), m.checker.Failed.Load()
}

// Redirects returns the backends that pass this POP's checks only by a redirect, with its target.
func (m *Monitor) Redirects() map[string]string { return m.checker.Redirects() }

// suspect asks for an early check of backends to which a client could not connect. The
// POPs that are assigned to these backends make the check.
func (m *Monitor) suspect(ids []string) {
	if len(ids) == 0 {
		return
	}
	m.checker.Suspect(ids)
	m.onDoubt(ids)
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, id := range ids {
		if len(m.suspects) < gossip.MaxSuspects {
			m.suspects[id] = true
		}
	}
}
