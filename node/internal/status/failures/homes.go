package failures

import (
	"cmp"
	"context"
	"maps"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/health/monitor"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
)

// HomeChecks is the Failure.Where of an outage that the checks of a home page have found.
const HomeChecks = "checks of /"

// homeChecks asks for the home page of each quiet app after a visitor has failed, until the page works.
// One goroutine uses it.
type homeChecks struct {
	checker HomeChecker
	history *history
	watches map[string]*homeWatch // by app
	rounds  sync.WaitGroup

	activeAt time.Time // of the first call of advance, or of the last failed visitor or open check
}

// latestHomes returns one home page for each app, so that an app with two sites is asked once.
func latestHomes(sites map[string]*outcome.Site) map[string]monitor.Page {
	latest := map[string]monitor.Page{}
	for name, site := range sites {
		for app, home := range site.Homes() {
			if home.Served.After(latest[app].Served) {
				latest[app] = monitor.Page{Site: name, App: app, Home: home}
			}
		}
	}
	return latest
}

// advance is called once a second. It returns a failure for each app whose home page is down.
// now must be later than the visits in the history. On a busy machine, the time of a tick is not.
func (c *homeChecks) advance(ctx context.Context, sites map[string]*outcome.Site, snap *mesh.Snapshot, now time.Time) map[string]Failure {
	last, long := c.history.sum(time.Second, c.history.lastTick), c.history.sum(longWindow, now)
	if c.isIdle(last, now) {
		return nil
	}
	maps.DeleteFunc(c.watches, func(app string, _ *homeWatch) bool { return sites[app] == nil })
	for app := range sites {
		if c.watches[app] == nil {
			c.watches[app] = new(homeWatch)
		}
		c.watches[app].addVisitors(last[app].Counts, now)
	}
	down := map[string]Failure{}
	for app, stored := range latestHomes(sites) {
		w, site := c.watches[app], sites[stored.Site]
		if mayBeStale := w == nil || w.isOpen(); mayBeStale && !stored.Forwards(snap, "/") {
			site.ForgetHome(app)
			continue
		}
		if w == nil { // no listener leads to the app yet
			continue
		}
		c.forgetOutage(app, w.update(stored.Home), sites)
		isBusy := long[app].Counts[outcome.Served] >= busyClients
		if !isBusy {
			w.openAfterFailure(now)
		}
		if w.isOpen() && stored.IsInMaintenance(snap, now) {
			w.home.Check = outcome.HomeCheck{}
		}
		if w.home.Check != stored.Check {
			site.UpdateHome(app, w.home)
		}
		if w.isDue(now) && stored.Forwards(snap, "/") {
			result := w.startRound(now)
			c.rounds.Go(func() { result <- c.checker.CheckHome(ctx, stored) })
		}
		if w.isOpen() {
			c.activeAt = now
		}
		if w.isDown() {
			down[app] = homeFailure(w.home.Check, isBusy, now)
		}
	}
	return down
}

// isIdle reports whether no check is open or can begin, which saves a pass over all sites. last has the visitors of the
// last second. A new process is not idle, because it may restore open checks.
func (c *homeChecks) isIdle(last map[string]outcome.Sample, now time.Time) bool {
	c.activeAt = cmp.Or(c.activeAt, now)
	for _, s := range last {
		if s.FailedByApp() > 0 {
			c.activeAt = now
		}
	}
	return now.Sub(c.activeAt) > longWindow
}

// forgetOutage keeps the visitors that an app has failed since a time from holding a warning. The zero time means none.
func (c *homeChecks) forgetOutage(app string, began time.Time, sites map[string]*outcome.Site) {
	if began.IsZero() {
		return
	}
	for _, site := range sites {
		site.ForgetOutage(app, began)
	}
	for i := range c.history.steps {
		if s := &c.history.steps[i]; s.app == app && s.at.After(began) {
			s.Counts = s.WithoutFailuresByApp()
		}
	}
}

func homeFailure(check outcome.HomeCheck, isBusy bool, now time.Time) Failure {
	return Failure{Reason: check.Reason, Status: check.Status, Failed: check.Failed, Where: HomeChecks, Extent: extent(!isBusy),
		Seconds: int(now.Sub(check.Since).Seconds()), Since: uint32(check.Since.Unix())}
}

// addHomes adds the failures of home pages, unless those of visitors say as much.
func (r report) addHomes(down map[string]Failure) {
	for app, f := range down {
		maps.DeleteFunc(r.failing, func(site string, bySite Failure) bool { return site != app && bySite.target == app })
		byVisitors, fails := r.failing[app]
		isWider := byVisitors.Extent == api.Partial && f.Extent == api.Total
		isWorse := isWider || byVisitors.FormerApp != ""
		if isWorse || !fails && len(r.failing) < maxFailing {
			r.failing[app] = f
		}
	}
}
