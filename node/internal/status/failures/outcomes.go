// Package failures judges whether the clients of each app are served, at this POP and at the others.
//
//	m := failures.New("us-1", server, router, log)
//	go m.Run(ctx, checker, onChange)
//	go m.CheckHollow(ctx)
//	failing := m.Failing(now) // of all POPs
//	found := m.Findings()     // of this POP: backends, lost names and shortages
//
// Each POP judges its own counts once a second: each app as a whole (judge.go), and each site against its past
// (sites.go, keeper.go). It puts the apps that fail, and the numbers of its new
// and its waiting clients (queues.go), into its load reports as notes. A POP without clients adds nothing.
//
// A quiet site has too few visitors for that. After one has failed, the POP asks for the home page itself (homes.go).
package failures

import (
	"cmp"
	"context"
	"maps"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/proxy"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/rs/zerolog"
)

const (
	shortWindow = 10 * time.Second
	longWindow  = time.Minute // for an app with fewer than minClients in the short one
	minClients  = 3           // that must fail for a warning
	busyClients = 30          // that a busy app serves in the long window
)

// Monitor judges the outcomes of a POP. Its methods are safe for concurrent use.
type Monitor struct {
	self     string
	server   *proxy.Server
	router   *route.Router
	log      zerolog.Logger
	latest   atomic.Pointer[report]
	findings atomic.Pointer[Findings]
}

// New returns the monitor of the POP self.
func New(self string, server *proxy.Server, router *route.Router, log zerolog.Logger) *Monitor {
	m := &Monitor{self: self, server: server, router: router, log: log}
	m.latest.Store(&report{})
	m.findings.Store(&Findings{})
	return m
}

// Run judges once a second until ctx ends. It calls onChange when clients begin or cease to fail.
func (m *Monitor) Run(ctx context.Context, checker HomeChecker, onChange func()) {
	ticker := loops.NewTicker(time.Second)
	defer ticker.Stop()
	var h history
	f := finder{Monitor: m}
	homes := homeChecks{checker: checker, history: &h, watches: map[string]*homeWatch{}}
	defer homes.rounds.Wait()
	for {
		select {
		case <-ctx.Done():
			return
		case now := <-ticker.C:
			snap, sites := m.router.Snapshot(), m.server.Clients().Sites()
			h.add(m.server.Clients().Take(), now)
			down := homes.advance(ctx, sites, snap, time.Now())
			short, long := byApp(h.sum(shortWindow, now), snap), byApp(h.sum(longWindow, now), snap)
			r, found := judge(short, long, m.latest.Load().failing), f.find(&h, snap, now)
			found.Sites = judgeSites(sites, snap, now)
			r.addOutages(found.Sites, snap, now)
			r.addHomes(down)
			r.queues = queuesOf(m.server.Requests())
			found.homesDown = len(down)
			m.addDetails(r, snap, now)
			before := m.findings.Swap(found)
			if m.publish(r, &h, now) || hasNewNoBackend(before.Sites, found.Sites) {
				onChange()
			}
		}
	}
}

// publish makes r this POP's report. It reports whether other apps fail than before.
func (m *Monitor) publish(r report, h *history, now time.Time) bool {
	before := m.latest.Load()
	for app, f := range r.failing {
		if f.Since = cmp.Or(min(f.Since, before.failing[app].Since), f.Since, before.failing[app].Since); f.Since == 0 {
			f.Since = h.failingSince(app, time.Duration(f.Seconds)*time.Second, now)
		}
		r.failing[app] = f
	}
	m.latest.Store(&r)
	r.setNotes(m.router)
	return !maps.EqualFunc(r.failing, before.failing, func(a, b Failure) bool { return a.Reason == b.Reason && a.FormerApp == b.FormerApp })
}

// Totals returns the counts of each app since this process started. Hits of the cache count as served.
func Totals(server *proxy.Server, snap *mesh.Snapshot) map[string]outcome.Counts {
	totals := byApp(server.Outcomes(), snap)
	for app, c := range totals {
		c[outcome.Served], c[outcome.Cached] = c[outcome.Served]+c[outcome.Cached], 0
		totals[app] = c
	}
	return totals
}

// byApp moves the counts of the default listener to its app, if it has only one. It drops them if it has none,
// because its clients are scanners then.
func byApp[T interface{ Plus(T) T }](counts map[string]T, snap *mesh.Snapshot) map[string]T {
	mixed, found := counts[""]
	if !found {
		return counts
	}
	apps := defaultApps(snap)
	if len(apps) < 2 {
		delete(counts, "")
	}
	if len(apps) == 1 {
		counts[apps[0]] = counts[apps[0]].Plus(mixed)
	}
	return counts
}

// defaultApps returns up to two apps that have backends, and that the default listener serves.
func defaultApps(snap *mesh.Snapshot) (apps []string) {
	for app := range snap.Backends.Where(mesh.Existing).Apps() {
		if len(apps) == 2 {
			break
		}
		if dispatch.AtDefault(snap, "", app) {
			apps = append(apps, app)
		}
	}
	return apps
}
