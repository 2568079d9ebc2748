package failures

import (
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/questions"
	"github.com/edgeproxy/edgeproxy/health/monitor"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
	"github.com/rs/zerolog"
)

// visits are clients with one address and one outcome, some seconds before the judgement.
type visits struct {
	ago, n  int
	client  string
	outcome outcome.Outcome
}

func TestJudgement(t *testing.T) {
	const regular, scanner = "192.0.2.1", "2001:db8::1"
	const bot = "192.0.2.66"
	strangers := func(o outcome.Outcome) []visits {
		return []visits{{20, 1000, regular, outcome.Served}, {3, 1, "198.51.100.1", o}, {2, 1, "198.51.100.2", o}, {1, 1, "198.51.100.3", o}}
	}
	busyBefore := visits{20, 1000, regular, outcome.Served}
	for name, c := range map[string]struct {
		visits []visits
		want   string // the reason; empty: no warning
	}{
		"most fail in the last seconds":  {[]visits{busyBefore, {2, 5, regular, outcome.Served}, {1, 2, regular, outcome.Timeout}, {1, 4, regular, outcome.NoBackend}}, "no_backend"},
		"half fail":                      {[]visits{{2, 5, regular, outcome.Served}, {1, 5, regular, outcome.NoBackend}}, ""},
		"repaired":                       {[]visits{{12, 1000, regular, outcome.NoBackend}, {1, 3, regular, outcome.Served}}, ""},
		"a quiet site fails":             {[]visits{{55, 1, regular, outcome.Closed}, {30, 1, regular, outcome.Closed}, {5, 1, regular, outcome.Closed}}, "backend_closed"},
		"a quiet site fails twice":       {[]visits{{30, 2, regular, outcome.Closed}}, ""},
		"failures over a minute ago":     {[]visits{{61, 100, regular, outcome.NoBackend}}, ""},
		"a busy site hangs":              {[]visits{busyBefore, {3, 1, regular, outcome.ConnectFailed}}, "connect_failed"},
		"only a scanner comes":           {[]visits{busyBefore, {1, 100, scanner, outcome.Unanswered}, {1, 100, scanner, outcome.Handshake}, {1, 100, scanner, outcome.Denied}}, ""},
		"a scanner got one answer":       {[]visits{{20, 1, scanner, outcome.Served}, {1, 100, scanner, outcome.Handshake}}, ""},
		"garbage from a regular address": {[]visits{busyBefore, {2, 1, regular, outcome.Served}, {1, 100, regular, outcome.Unanswered}}, ""},
		"a scanner provokes errors":      {[]visits{busyBefore, {1, 100, scanner, outcome.ServerError}, {1, 100, scanner, outcome.Stuck}}, ""},
		"it has also got a page":         {[]visits{busyBefore, {2, 1, scanner, outcome.Served}, {1, 100, scanner, outcome.ServerError}}, ""},
		"the only client fails":          {[]visits{{20, 1, regular, outcome.Served}, {1, 3, regular, outcome.Cut}}, "answer_cut"},
		"a new app serves no client":     {[]visits{{1, 3, regular, outcome.ServerError}}, "http_error"},
		"several strangers wait":         {strangers(outcome.Stuck), "stuck"},
		"several strangers send garbage": {strangers(outcome.Unanswered), ""},
		"a banned bot keeps trying":      {[]visits{busyBefore, {20, 50, bot, outcome.Served}, {1, 100, bot, outcome.Denied}}, ""},
		"the only client is denied":      {[]visits{busyBefore, {1, 3, regular, outcome.Denied}}, "denied"},
		"one path still answers":         {[]visits{{2, 100, regular, outcome.Served}, {1, 3, regular, outcome.Stuck}}, "stuck"},
		"a few are slow":                 {[]visits{{2, 100, regular, outcome.Served}, {1, 3, regular, outcome.Slow}}, ""},
		"regular clients get no answer":  {[]visits{busyBefore, {1, 3, regular, outcome.Unanswered}}, "unanswered"},
	} {
		var apps outcome.Apps
		var h history
		now := time.Now()
		for _, v := range c.visits {
			for range v.n {
				apps.Of("web").Add(v.outcome, netip.MustParseAddr(v.client))
			}
			h.add(apps.Take(), now.Add(-time.Duration(v.ago)*time.Second))
		}
		if got := judge(h.sum(shortWindow, now), h.sum(longWindow, now), nil).failing["web"]; got.Reason != c.want {
			t.Errorf("%s: %+v, want the reason %q", name, got, c.want)
		}
	}
}

func TestScannersOfTheDefaultListenerAreNoClientsOfATarget(t *testing.T) {
	snap := &mesh.Snapshot{Backends: mesh.NewBackends([]mesh.Backend{{App: "api"}}...), Sites: map[string][]string{"api": {"web"}}}
	if apps := defaultApps(snap); apps != nil {
		t.Errorf("the clients of the default listener count for %v", apps)
	}
}

func newRouter() *route.Router { return route.NewRouter(affinity.NewAddresses(time.Minute, 1)) }

func send(r report, pop string, seq uint64, sender, receiver *route.Router) reports.Report {
	r.setNotes(sender)
	sent := sender.Whole(new(route.Reporter), time.Now())
	sent.POP, sent.Seq = pop, seq
	receiver.Learn(sent, time.Now())
	return sent
}

func TestReportsCarryFailuresAndNothingIfIdle(t *testing.T) {
	sender, receiver := newRouter(), newRouter()
	m := New("us", nil, receiver, zerolog.Nop())
	f := Failure{Reason: "of_a_later_version", Served: 1, Failed: 9, Seconds: 10, Since: 1e9, Status: 403, Place: "/a", Where: "writes to /a"}
	send(report{lastMinute: 10, failing: map[string]Failure{strings.Repeat("x", 1000): f}}, "eu", 1, sender, receiver)
	now := time.Now()
	f.POP, f.App = "eu", strings.Repeat("x", 250)
	if got := m.Failing(now); len(got) != 1 || got[0] != f {
		t.Errorf("got %+v, want %+v", got, f)
	}
	if got := m.Failing(now.Add(reports.Lifetime + time.Second)); len(got) > 0 {
		t.Errorf("a silent POP still has the failures %+v", got)
	}
	if idle := send(report{}, "eu", 2, sender, receiver); len(idle.Notes) > 0 {
		t.Errorf("an idle POP sends %v", idle.Notes)
	}
}

func TestFailureOfALongPathReachesOtherPOPs(t *testing.T) {
	sender, receiver := newRouter(), newRouter()
	path := "/" + strings.Repeat("a", 200)
	f := Failure{Reason: "status", Served: 1, Failed: 9, Seconds: 10, Status: 500, Place: path, Where: path}
	send(report{failing: map[string]Failure{"shop": f}}, "eu", 1, sender, receiver)
	if got := New("us", nil, receiver, zerolog.Nop()).Failing(time.Now()); len(got) != 1 || got[0].Failed != 9 {
		t.Errorf("got %+v, want the nine failures of shop", got)
	}
}

func TestGuestsWaitAtTheirPOPAndCountOnceInTheMesh(t *testing.T) {
	receiver := newRouter()
	m := New("us", nil, receiver, zerolog.Nop())
	send(report{queues: queuesOf(map[string]proxy.RequestStats{"jobs": {Waiting: 2, AwaitingHomes: 3}, "web": {Waiting: 1}})}, "eu", 1, newRouter(), receiver)
	send(report{queues: queuesOf(map[string]proxy.RequestStats{"jobs": {Waiting: 3}})}, "ap", 1, newRouter(), receiver)
	if got := m.QueuedAtPeers("jobs", time.Now()); got != 5 {
		t.Errorf("%d jobs are queued, want 5", got)
	}
	if got := m.reports(time.Now())["eu"].queues.length(); got != 6 {
		t.Errorf("%d requests of eu wait, want 6", got)
	}
}

func TestWarningLastsWhileClientsStillWait(t *testing.T) {
	before := map[string]Failure{"db": {Reason: "stuck", Failed: 3}}
	for want, s := range map[int][]outcome.Sample{1: {{Waiting: 3}}, 0: {{}, {Waiting: 3, Counts: outcome.Counts{outcome.Served: 1}}}} {
		for _, sample := range s {
			window := map[string]outcome.Sample{"db": sample}
			if got := judge(window, window, before).failing; len(got) != want {
				t.Errorf("%+v: %+v", sample, got)
			}
		}
	}
}

func TestWarningOfAQuietAppLastsUntilAClientIsServed(t *testing.T) {
	var apps outcome.Apps
	var h history
	var r report
	outcomes := map[int]outcome.Outcome{0: outcome.Closed, 1: outcome.Closed, 2: outcome.Closed, 20: outcome.Served}
	for second, start := 0, time.Now(); second < 70; second++ {
		if o, comes := outcomes[second]; comes {
			apps.Of("web").Add(o, netip.MustParseAddr("192.0.2.1"))
		}
		now := start.Add(time.Duration(second) * time.Second)
		h.add(apps.Take(), now)
		r = judge(h.sum(shortWindow, now), h.sum(longWindow, now), r.failing)
		if _, fails := r.failing["web"]; fails != (second >= 2 && second < 20) {
			t.Errorf("after %d s: fails: %t", second, fails)
		}
	}
}

func TestFailureBeginsBeforeItIsTheMajority(t *testing.T) {
	var apps outcome.Apps
	var h history
	m := New("us", nil, newRouter(), zerolog.Nop())
	for second := int64(1000); second < 1200; second++ {
		for n := range 10 {
			o := outcome.Served
			if n == 0 || second == 1070 || second >= 1100 && n < 6 {
				o = outcome.NoBackend
			}
			apps.Of("web").Add(o, netip.MustParseAddr("192.0.2.1"))
		}
		now := time.Unix(second+1, 0)
		h.add(apps.Take(), now)
		m.publish(judge(h.sum(shortWindow, now), h.sum(longWindow, now), nil), &h, now)
	}
	if f := m.latest.Load().failing["web"]; f.Since != 1100 {
		t.Errorf("want the start 1100, got %+v", f)
	}
}

func TestOneKnownClientThatWaitsIsEnough(t *testing.T) {
	waits := outcome.Sample{Counts: outcome.Counts{outcome.Stuck: 1}, Witnesses: outcome.KnownWitness, Waiting: 1}
	stranger, left, served := waits, waits, outcome.Sample{Counts: outcome.Counts{outcome.Served: 5}}
	stranger.Witnesses, left.Waiting = 1, 0
	for short, want := range map[outcome.Sample]bool{waits: true, stranger: false, left: false, waits.Plus(served): false} {
		if _, fails := judgeApp(short, short.Plus(served), false); fails != want {
			t.Errorf("%+v fails: %t", short, fails)
		}
	}
}

func TestBackendIsNamedOnlyIfAnotherServes(t *testing.T) {
	const ok, fails = outcome.Served, outcome.ServerError
	for name, c := range map[string]struct {
		clients []outcome.Outcome // of the other backend, again and again
		want    bool
	}{
		"it serves":                   {[]outcome.Outcome{ok}, true},
		"it is idle":                  {nil, false},
		"it fails too":                {[]outcome.Outcome{fails}, false},
		"it serves only static files": {[]outcome.Outcome{fails, ok}, false},
	} {
		var counter outcome.Counter
		w := outcome.Wait{Client: netip.MustParseAddr("192.0.2.1"), Backend: new(outcome.Streak)}
		for range 100 {
			counter.AddAt(ok, w)
		}
		f := finder{streaks: map[*outcome.Streak]streakState{}}
		state := f.follow(new(outcome.Streak), nil, time.Now())
		state.othersServe([]*outcome.Streak{w.Backend})
		for _, o := range slices.Repeat(c.clients, 10) {
			counter.AddAt(o, w)
		}
		counter.AddRefusal(w)
		if got := state.othersServe([]*outcome.Streak{w.Backend}); got != c.want {
			t.Errorf("%s: others serve: %t", name, got)
		}
	}
}

func TestOutageOfASiteDoublesNoOtherFailure(t *testing.T) {
	o := outcome.Outage{Name: "/api", Outcome: outcome.ServerError, App: "api"}
	sites := map[string]outcome.Verdict{"web": {Outages: []outcome.Outage{o, {Name: "/api/v1"}, {}}}}
	for app, failing := range map[string]map[string]Failure{"web": {}, "api": {"api": {Reason: "http_error"}}} {
		if (report{failing: failing}).addOutages(sites, new(mesh.Snapshot), time.Now()); len(failing) != 1 || failing[app].Where != "/api" {
			t.Errorf("want only %s, got %+v", app, failing)
		}
	}
}

type missingPOPs []string

func (m missingPOPs) POPs() *poplist.List {
	return &poplist.List{Self: poplist.POP{Name: "us"}, Missing: m}
}

func newKeeper(path string, known ...string) *Keeper {
	server := proxy.New(proxy.Config{}, newRouter(), nil, zerolog.Nop())
	prober := monitor.NewProber(monitor.New(monitor.Config{}, newRouter(), nil, nil, zerolog.Nop()), server.Clients(), server.Outliers(), nil)
	return NewKeeper(New("us", server, newRouter(), zerolog.Nop()), prober, path, questions.New(nil), missingPOPs(known))
}

func TestRecordsOfTheProberAreSaved(t *testing.T) {
	path, record := t.TempDir()+"/visits", monitor.Record{Endpoint: "10.0.0.1 80", Trust: 1, Status: 200, Took: time.Second}
	before, after := newKeeper(path), newKeeper(path)
	before.prober.Restore(map[string]monitor.Record{"web-1": record})
	before.prober.Forget("another") // so that there is a change
	before.write()
	if after.restore(); after.prober.Records()["web-1"] != record {
		t.Errorf("the records are %v", after.prober.Records())
	}
}

func TestClientsOfASilentPOPAreRememberedThroughACrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := t.TempDir() + "/visits"
		start := func(clients map[string]uint64, known ...string) *Keeper {
			k := newKeeper(path, known...)
			for pop, n := range clients {
				send(report{lastMinute: n}, pop, 1, newRouter(), k.router)
			}
			var running sync.WaitGroup
			running.Go(func() { k.Keep(t.Context()) })
			t.Cleanup(running.Wait)
			time.Sleep(reports.Lifetime + 2*keepInterval)
			return k
		}
		start(map[string]uint64{"busy": 5, "idle": 0, "forgotten": 5, "back": 5}, "busy", "idle", "forgotten", "back")
		k := start(map[string]uint64{"back": 0}, "busy", "idle", "back")
		if busy := *k.busyPOPs.Load(); !k.HadClients("busy") || len(busy) != 1 {
			t.Errorf("%v had clients", busy)
		}
	})
}
