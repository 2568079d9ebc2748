package failures

import (
	"maps"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/outcome"
)

// judge returns the report for the two windows. before has the failures of the last report.
func judge(short, long map[string]outcome.Sample, before map[string]Failure) report {
	r := report{failing: map[string]Failure{}}
	for _, app := range slices.Sorted(maps.Keys(long)) {
		r.lastMinute += newClients(long[app].Counts)
		r.lastSeconds += newClients(short[app].Counts)
		last, failedBefore := before[app]
		f, fails := judgeApp(short[app], long[app], failedBefore)
		if s := short[app]; last.Reason == outcome.Stuck.String() && s.Waiting > 0 && s.Credible().Failed()+s.Counts[outcome.Served] == 0 {
			f, fails = last, true // no new client has come, and the earlier ones still wait
		}
		if fails && len(r.failing) < maxFailing {
			f.Extent = extent(f.Failed > f.Served)
			r.failing[app] = f
		}
	}
	return r
}

// judgeApp reports whether most clients of an app fail, or all that wait for one kind of answer.
func judgeApp(short, long outcome.Sample, failedBefore bool) (f Failure, fails bool) {
	f = judgeWindow(short, shortWindow)
	c := short.Credible()
	// Clients that wait for a timeout come seldom. So one failure is enough if a busy app has stopped serving.
	if f.Served == 0 && long.Counts[outcome.Served] >= busyClients && c.FailedOutright() > 0 {
		return f, true
	}
	// A database may have only one client, which waits for ever.
	if f.Served == 0 && long.Counts[outcome.Served] >= minClients && c[outcome.Stuck] > 0 && short.Waiting > 0 {
		return f, true
	}
	stuck := c[outcome.Stuck] >= minClients || c[outcome.Stuck] > 0 && short.Witnesses == outcome.KnownWitness && long.Counts[outcome.Stuck] >= minClients
	if stuck && f.Failed <= f.Served {
		f.Reason = outcome.Stuck.String()
		return f, true
	}
	// On a quiet app earlier failures count too, but not after a success that no failure has followed.
	if f.Served+f.Failed < minClients && (f.Failed > 0 || failedBefore && f.Served == 0) {
		f = judgeWindow(long, longWindow)
	}
	return f, f.Failed >= minClients && f.Failed > f.Served
}

func judgeWindow(s outcome.Sample, window time.Duration) Failure {
	served, failed, reason := s.Judge()
	return Failure{Served: served, Failed: failed, Reason: reason.String(), Seconds: int(window.Seconds())}
}

func newClients(c outcome.Counts) uint64 { return c.Total() - c[outcome.Stranger] }

// history has the growth of the counts during the last longWindow.
type history struct {
	totals   map[string]outcome.Sample
	steps    []step // the oldest first; only for apps that had clients
	lastTick time.Time
}

type step struct {
	at  time.Time
	app string
	outcome.Sample
}

// add records the growth since its last call. It forgets the apps that are not in totals.
func (h *history) add(totals map[string]outcome.Sample, now time.Time) {
	h.steps = slices.DeleteFunc(h.steps, func(s step) bool {
		_, served := totals[s.app]
		return !served || now.Sub(s.at) >= longWindow
	})
	for app, s := range totals {
		if before := h.totals[app].Counts; s.Counts != before {
			h.steps = append(h.steps, step{now, app, outcome.Sample{Counts: s.Since(before), Witnesses: s.Witnesses}})
		}
	}
	h.totals, h.lastTick = totals, now
}

// failingSince returns the Unix time from which a quarter of an app's clients have failed, with no pause as long as
// the window. They become the majority of the window only later.
func (h *history) failingSince(app string, window time.Duration, now time.Time) uint32 {
	for _, s := range slices.Backward(h.steps) {
		if s.app == app && 4*s.Failed() > newClients(s.Counts) && now.Sub(s.at) < window {
			now = s.at
		}
	}
	return uint32(now.Unix() - 1) // a step has the clients of the second before it
}

// sum returns the growth in a window, with the clients that wait now.
func (h *history) sum(window time.Duration, now time.Time) map[string]outcome.Sample {
	sums := map[string]outcome.Sample{}
	for app, s := range h.totals {
		if s.Waiting > 0 {
			sums[app] = outcome.Sample{Waiting: s.Waiting}
		}
	}
	for _, s := range h.steps {
		if now.Sub(s.at) < window-time.Second/2 { // ticks are not exact
			sums[s.app] = sums[s.app].Plus(s.Sample)
		}
	}
	return sums
}
