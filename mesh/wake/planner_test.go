package wake_test

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/wake"
)

// backends makes one of each text, which is "ID STATE". The ID's first two letters are its region.
func backends(hardLimit int64, texts ...string) (all []wake.Backend) {
	for _, text := range texts {
		id, state, _ := strings.Cut(text, " ")
		b := &mesh.Backend{ID: id, App: "app", Region: geo.Region(id[:2]), Healthy: true, Weight: 1, HardLimit: hardLimit,
			Registration: &mesh.Registration{Heartbeat: start}}
		switch state {
		case awake:
		case "drained":
			b.Draining, b.Registration.Failing = true, mesh.Asleep
		case "heavy":
			b.Weight, b.Registration.Failing = 2, mesh.Asleep
		default:
			b.Registration.Failing = state
		}
		all = append(all, wake.Backend{Backend: b, Works: state == awake})
	}
	return all
}

// run plans for a time, with the questions that the rows suggest. It returns the sorted IDs that got a step. each may change
// the app before a plan, and returns what a survey of any backend finds.
func run(app wake.App, lasts time.Duration, each func(passed time.Duration) wake.Usage) string {
	var p wake.Planner
	requests, stepped := map[string]wake.Request{}, map[string]wake.Step{}
	for _, b := range app.Backends {
		requests[b.ID] = wake.Request{Question: wake.MustStart, IdleTime: 8 * second}
		if !b.Sleeps() {
			requests[b.ID] = wake.Request{Question: wake.MaySleep, IdleTime: 8 * second}
		} else if b.SleepState() == mesh.Starting {
			delete(requests, b.ID)
		}
	}
	app.Wait = time.Minute
	for passed := time.Duration(0); passed <= lasts; passed += 100 * time.Millisecond {
		usage, now := each(passed), start.Add(passed)
		steps, survey := p.Plan(app, requests, now)
		maps.Copy(stepped, steps)
		for _, id := range survey {
			if usage != unanswered(0) {
				p.Surveyed(id, usage, now)
			}
		}
	}
	return strings.Join(slices.Sorted(maps.Keys(stepped)), " ")
}

func busy(time.Duration) wake.Usage       { return wake.Usage{Connections: 1} }
func unanswered(time.Duration) wake.Usage { return wake.Usage{Opened: -1} }
func unused(time.Duration) wake.Usage     { return wake.Usage{} }

func TestWhichBackendsStart(t *testing.T) {
	clients := func(n int64) []wake.Demand { return []wake.Demand{{App: "app", Clients: n}} }
	three := []string{"ap1 asleep", "eu1 asleep", "us1 asleep"}
	byName, byRegion := []wake.Demand{{App: "app", Backend: "ap1", Clients: 1}}, []wake.Demand{{App: "app", Region: "ap", Clients: 1}}
	for name, c := range map[string]struct {
		app   wake.App
		lasts time.Duration
		want  string
	}{
		"none without clients":            {wake.App{Backends: backends(1, three...)}, time.Minute, ""},
		"one without a limit":             {wake.App{Backends: backends(0, three...), Demands: clients(500)}, 2 * second, "ap1"},
		"as many as the limits need":      {wake.App{Backends: backends(2, three...), Demands: clients(3)}, 2 * second, "ap1 eu1"},
		"one with an affinity key":        {wake.App{Backends: backends(1, three...), Demands: clients(9), HasKey: true}, 2 * second, "ap1"},
		"the heaviest first":              {wake.App{Backends: backends(0, "ap1 asleep", "us1 heavy"), Demands: clients(1)}, 0, "us1"},
		"the next if an agent is dead":    {wake.App{Backends: backends(0, three...), Demands: clients(1)}, 3 * second, "ap1 eu1"},
		"none for a short queue":          {wake.App{Backends: backends(1, "us1 awake", "eu1 asleep"), Demands: clients(1)}, 1400 * time.Millisecond, ""},
		"one for a queue that lasts":      {wake.App{Backends: backends(1, "us1 awake", "eu1 asleep"), Demands: clients(1)}, 1500 * time.Millisecond, "eu1"},
		"none beside one that starts":     {wake.App{Backends: backends(0, "us1 starting", "eu1 asleep"), Demands: clients(9)}, 29 * second, ""},
		"one beside a start that lasts":   {wake.App{Backends: backends(0, "us1 starting", "eu1 asleep"), Demands: clients(9)}, 30 * second, "eu1"},
		"a drained one by its name":       {wake.App{Backends: backends(1, "ap1 drained", "eu1 asleep"), Demands: byName}, time.Minute, "ap1"},
		"no drained one by its region":    {wake.App{Backends: backends(1, "ap1 drained"), Demands: byRegion}, time.Minute, ""},
		"no drained one for any client":   {wake.App{Backends: backends(1, "ap1 drained", "eu1 asleep"), Demands: clients(9)}, time.Minute, "eu1"},
		"only the instance of a replay":   {wake.App{Backends: backends(0, three...), Demands: []wake.Demand{{App: "app", Backend: "us1", Clients: 1}}}, time.Minute, "us1"},
		"only in the region of a replay":  {wake.App{Backends: backends(0, three...), Demands: []wake.Demand{{App: "app", Region: "eu", Clients: 1}}}, time.Minute, "eu1"},
		"one whose last start has failed": {wake.App{Backends: backends(0, "eu1 asleep: start failed (x)"), Demands: clients(1)}, 0, "eu1"},
	} {
		if got := run(c.app, c.lasts, busy); got != c.want {
			t.Errorf("%s: %q start, want %q", name, got, c.want)
		}
	}
}

func TestWhichBackendsSleep(t *testing.T) {
	shortRequests := func(passed time.Duration) wake.Usage { return wake.Usage{Opened: int64(passed / (5 * second))} }
	loaded := func(connections int64) []wake.Backend {
		all := backends(1, "ap1 awake", "eu1 awake", "us1 awake")
		all[2].Connections = connections
		return all
	}
	for name, c := range map[string]struct {
		app   wake.App
		lasts time.Duration
		usage func(time.Duration) wake.Usage
		want  string
	}{
		"none before the time":           {wake.App{Backends: backends(0, "eu1 awake")}, 7900 * time.Millisecond, unused, ""},
		"an unused one":                  {wake.App{Backends: backends(0, "eu1 awake")}, 8100 * time.Millisecond, unused, "eu1"},
		"none with an open connection":   {wake.App{Backends: backends(0, "eu1 awake")}, time.Minute, busy, ""},
		"none with short requests":       {wake.App{Backends: backends(0, "eu1 awake")}, time.Minute, shortRequests, ""},
		"none in use with affinity":      {wake.App{Backends: loaded(1)}, time.Minute, busy, ""},
		"the spare ones of a pool":       {wake.App{Backends: loaded(2), IsPooled: true}, time.Minute, busy, "us1"},
		"all but the first while in use": {wake.App{Backends: loaded(0), IsPooled: true}, time.Minute, shortRequests, "eu1 us1"},
		"unused ones beside a high load": {wake.App{Backends: loaded(9), IsPooled: true}, time.Minute, unused, "ap1 eu1 us1"},
		"no spare one without a survey":  {wake.App{Backends: loaded(0), IsPooled: true}, time.Minute, unanswered, ""},
	} {
		if got := run(c.app, c.lasts, c.usage); got != c.want {
			t.Errorf("%s: %q sleep, want %q", name, got, c.want)
		}
	}
}

func TestFirstOfAPoolOutlastsTheUseOfOneThatSleepsNow(t *testing.T) {
	const lastUse, idleTime = 20 * second, 8 * second
	var p wake.Planner
	app := wake.App{Backends: backends(1, "ap1 awake", "eu1 awake"), IsPooled: true}
	requests := map[string]wake.Request{"ap1": {Question: wake.MaySleep, IdleTime: idleTime}}
	for passed := time.Duration(0); passed < time.Minute; passed += 100 * time.Millisecond {
		if passed == lastUse {
			app.Backends = backends(1, "ap1 awake", "eu1 asleep")
		}
		steps, survey := p.Plan(app, requests, start.Add(passed))
		if steps["ap1"] == wake.Sleep {
			if passed < lastUse+idleTime-second { // a survey is up to a second old
				t.Errorf("ap1 sleeps %v after the last use of eu1, want about %v", passed-lastUse, idleTime)
			}
			return
		}
		for _, id := range survey {
			p.Surveyed(id, map[string]wake.Usage{"eu1": busy(passed)}[id], start.Add(passed))
		}
	}
	t.Error("ap1 never sleeps")
}

func TestRegionWithSteadyVisitorsGetsItsBackend(t *testing.T) {
	for name, c := range map[string]struct {
		hardLimit int64
		every     time.Duration
		want      string
	}{
		"steady visitors": {0, second, "us1"},
		"rare visitors":   {0, 40 * second, ""},
		"a hard limit":    {5, second, ""},
	} {
		all := backends(c.hardLimit, "eu1 awake", "eu2 asleep", "us1 asleep", "us2 asleep")
		got := run(wake.App{Backends: all, Region: "us"}, 3*time.Minute, func(passed time.Duration) wake.Usage {
			all[0].FarClients = int64(passed / c.every)
			return busy(passed)
		})
		if got != c.want {
			t.Errorf("%s: %q start, want %q", name, got, c.want)
		}
	}
}

func TestStopNeedsTheLatestRowAndNoConnectionAtEveryPOP(t *testing.T) {
	app := wake.App{Backends: backends(0, "eu1 asleep")}
	row := app.Backends[0].Backend
	earlierSleep := row.WithFailing(mesh.Asleep)
	earlierSleep.Registration.Heartbeat = start.Add(-time.Minute)
	for name, c := range map[string]struct {
		peer wake.Usage
		want wake.Step
	}{
		"it has left":             {wake.UsageOf(row, 7, 0), wake.Stop},
		"it has a connection":     {wake.UsageOf(row, 7, 1), ""},
		"it has the old row":      {wake.UsageOf(row.WithFailing(""), 7, 0), ""},
		"it has an earlier sleep": {wake.UsageOf(earlierSleep, 7, 0), ""},
		"it lacks the row":        {wake.UsageOf(nil, 0, 0), ""},
	} {
		var p wake.Planner
		requests := map[string]wake.Request{"eu1": {Question: wake.MayStop}}
		p.Plan(app, requests, start)
		p.Surveyed("eu1", wake.UsageOf(row, 0, 0).Plus(c.peer), start)
		if steps, _ := p.Plan(app, requests, start.Add(tick)); steps["eu1"] != c.want {
			t.Errorf("%s: the step is %q, want %q", name, steps["eu1"], c.want)
		}
	}
}

func TestDemandSurvivesAReport(t *testing.T) {
	for _, want := range []wake.Demand{{App: "a", Clients: 3}, {App: "a", Region: "eu", Clients: 1}, {App: "a b", Backend: "my tenant", Clients: 9}} {
		if got, isValid := wake.ParseDemand(want.App, want.Text()); !isValid || got != want {
			t.Errorf("%+v became %+v", want, got)
		}
	}
	for _, text := range []string{"", "3", "x  ", "-1  ", "0  ", "99999999999  "} {
		if d, isValid := wake.ParseDemand("a", text); isValid {
			t.Errorf("%q is read as %+v", text, d)
		}
	}
}

func TestDrainedBackendOfABusyPoolSleeps(t *testing.T) {
	app := wake.App{Backends: backends(1, "ap1 awake", "eu1 awake"), IsPooled: true}
	app.Backends[0].Draining, app.Backends[0].Works, app.Backends[1].Connections = true, false, 1
	var p wake.Planner
	for now := start; now.Before(start.Add(time.Minute)); now = now.Add(second) {
		steps, survey := p.Plan(app, map[string]wake.Request{"ap1": {Question: wake.MaySleep, IdleTime: 8 * second}}, now)
		if steps["ap1"] == wake.Sleep {
			return
		}
		for _, id := range survey {
			p.Surveyed(id, map[string]wake.Usage{"eu1": {Connections: 1}}[id], now)
		}
	}
	t.Error("it is still awake after a minute")
}
