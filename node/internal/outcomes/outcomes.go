// Package outcomes judges whether the clients of each app are served, at this POP and at the others.
//
//	m := outcomes.New("us-1", server, router, log)
//	go m.Run(ctx, onChange)
//	go m.CheckHollow(ctx)
//	failing := m.Failing(now) // of all POPs
//
// Each POP judges its own counts once a second. It puts the apps that fail, and the number of its new
// clients, into its load reports as notes. A POP without clients adds nothing.
package outcomes

import (
	"context"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/outcome"
	"github.com/edgeproxy/edgeproxy/internal/ticks"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy"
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
	self   string
	server *proxy.Server
	router *route.Router
	log    zerolog.Logger
	latest atomic.Pointer[report]
}

// New returns the monitor of the POP self.
func New(self string, server *proxy.Server, router *route.Router, log zerolog.Logger) *Monitor {
	m := &Monitor{self: self, server: server, router: router, log: log}
	m.latest.Store(&report{})
	return m
}

// Run judges once a second until ctx ends. It calls onChange when clients begin or cease to fail.
func (m *Monitor) Run(ctx context.Context, onChange func()) {
	ticker := ticks.NewTicker(time.Second)
	defer ticker.Stop()
	var h history
	for {
		select {
		case <-ctx.Done():
			return
		case now := <-ticker.C:
			h.add(m.server.Outcomes(), now)
			snap := m.router.Snapshot()
			if m.publish(judge(byApp(h.sum(shortWindow, now), snap), byApp(h.sum(longWindow, now), snap))) {
				onChange()
			}
		}
	}
}

// publish makes r this POP's report. It reports whether other apps fail than before.
func (m *Monitor) publish(r report) bool {
	before := m.latest.Swap(&r)
	r.setNotes(m.router)
	return !maps.EqualFunc(r.failing, before.failing, func(a, b Failure) bool { return a.Reason == b.Reason })
}

// Totals returns the counts of each app since this process started.
func Totals(server *proxy.Server, snap *mesh.Snapshot) map[string]outcome.Counts {
	return byApp(server.Outcomes(), snap)
}

// byApp moves the counts of the default listener to its app, if it has only one. It drops them if it has none,
// because its clients are scanners then.
func byApp(counts map[string]outcome.Counts, snap *mesh.Snapshot) map[string]outcome.Counts {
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

// defaultApps returns up to two apps that have backends and no listener of their own.
func defaultApps(snap *mesh.Snapshot) (apps []string) {
	for i := 0; i < len(snap.Backends) && len(apps) < 2; i++ {
		b := &snap.Backends[i]
		if !b.Deleted && !slices.Contains(apps, b.App) && snap.Closed[b.App] == "" && snap.NamedBy[b.App] == "" && len(snap.Service(b.App).Listen) == 0 {
			apps = append(apps, b.App)
		}
	}
	return apps
}

// judge returns the report for the counts of the two windows.
func judge(short, long map[string]outcome.Counts) report {
	r := report{failing: map[string]Failure{}}
	for _, app := range slices.Sorted(maps.Keys(long)) {
		r.lastMinute += newClients(long[app])
		r.lastSeconds += newClients(short[app])
		if f, fails := judgeApp(short[app], long[app]); fails && len(r.failing) < maxFailing {
			r.failing[app] = f
		}
	}
	return r
}

// judgeApp reports whether most clients of an app fail.
func judgeApp(short, long outcome.Counts) (f Failure, fails bool) {
	f = judgeWindow(short, shortWindow)
	// Clients that wait for a timeout come seldom. So one failure is enough if a busy app has stopped serving.
	if f.Served == 0 && long[outcome.Served] >= busyClients && short.Sum(outcome.NoBackend) > short.Sum(outcome.Unanswered) {
		return f, true
	}
	if f.Served+f.Failed < minClients {
		f = judgeWindow(long, longWindow)
	}
	return f, f.Failed >= minClients && f.Failed > f.Served
}

func judgeWindow(c outcome.Counts, window time.Duration) Failure {
	served, failed, reason := c.Judge()
	return Failure{Served: served, Failed: failed, Reason: reason.String(), Seconds: int(window.Seconds())}
}

func newClients(c outcome.Counts) uint64 { return c.Sum(outcome.Served) - c[outcome.Stranger] }

// history has the growth of the counts during the last longWindow.
type history struct {
	totals map[string]outcome.Counts
	steps  []step // the oldest first; only for apps that had clients
}

type step struct {
	at     time.Time
	app    string
	counts outcome.Counts
}

// add records the growth since its last call. It forgets the apps that are not in totals.
func (h *history) add(totals map[string]outcome.Counts, now time.Time) {
	h.steps = slices.DeleteFunc(h.steps, func(s step) bool {
		_, served := totals[s.app]
		return !served || now.Sub(s.at) >= longWindow
	})
	for app, counts := range totals {
		if counts != h.totals[app] {
			h.steps = append(h.steps, step{now, app, counts.Since(h.totals[app])})
		}
	}
	h.totals = totals
}

func (h *history) sum(window time.Duration, now time.Time) map[string]outcome.Counts {
	sums := map[string]outcome.Counts{}
	for _, s := range h.steps {
		if now.Sub(s.at) < window-time.Second/2 { // ticks are not exact
			sums[s.app] = sums[s.app].Plus(s.counts)
		}
	}
	return sums
}
