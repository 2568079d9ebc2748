package monitor_test

import (
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/health/monitor"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/rs/zerolog"
)

const (
	addrFirst  = "10.0.0.3:5432"
	addrSecond = "10.0.0.4:5432"
)

// observer is a POP in eu. It learns the state of the backend db from the POPs us-1 and us-2, which the test plays.
type observer struct {
	*pop
	seq uint64
}

// startObserver runs an observer in virtual time. Both checkers have said that db is up.
func startObserver(t *testing.T, db mesh.Backend, do func(*observer)) {
	synctest.Test(t, func(t *testing.T) {
		o := &observer{pop: &pop{
			self: mesh.POP{Node: "eu", Region: "eu"}, router: route.NewRouter(affinity.NewAddresses(0, 0)),
			refused: map[string]bool{}, dials: map[string]int{}, watched: map[string]api.HealthState{},
		}}
		o.monitor = monitor.New(monitor.Config{Self: o.self, Incarnation: 1, DefaultCheck: mesh.DefaultCheck}, o.router, o, o, zerolog.Nop())
		o.monitor.SetMembers([]mesh.POP{{Node: "us-1", Region: "us"}, {Node: "us-2", Region: "us"}})
		o.update(db)
		o.hear(time.Second, bothUp)
		go o.monitor.Run(t.Context())
		o.hear(20*time.Second, bothUp)
		o.expectPassing(t, "at first", db.Checks != "")
		do(o)
	})
}

var bothUp = map[string]bool{"us-1": true, "us-2": true}

func database(addr string, checks mesh.CheckPolicy) mesh.Backend {
	return mesh.Backend{ID: "db", App: "db", Region: "us", Addr: netip.MustParseAddrPort(addr), Healthy: true, Checks: checks}
}

func (o *observer) update(db mesh.Backend) {
	o.router.Update(&mesh.Snapshot{Self: o.self, Backends: mesh.NewBackends(db)}, time.Now())
	o.monitor.Signal()
}

// hear lets these POPs report their verdicts once a second for the time d.
func (o *observer) hear(d time.Duration, up map[string]bool) {
	for range d / time.Second {
		o.seq++
		for name, up := range up {
			l := gossip.Load{Life: 1, Seq: o.seq, Whole: true, Verdicts: map[string]gossip.LoadVerdict{"db": {Up: up}}}
			o.monitor.MergeRemote(name, l, time.Now())
		}
		time.Sleep(time.Second)
	}
	synctest.Wait()
}

func (o *observer) expectPassing(t *testing.T, when string, want bool) {
	t.Helper()
	if got := o.router.Primary("db") == "db"; got != want {
		t.Errorf("%s: gets clients: %v, want %v (%s)", when, got, want, o.state("db"))
	}
}

func TestSilentCheckerKeepsNoPrimary(t *testing.T) {
	startObserver(t, database(addrFirst, mesh.ChecksPrimary), func(o *observer) {
		o.hear(5*time.Second, map[string]bool{"us-1": true, "us-2": false})
		o.expectPassing(t, "two live checkers disagree", true)
		o.hear(3*time.Second, map[string]bool{"us-2": false})
		o.expectPassing(t, "the one that said up is silent", false)
		expect(t, o.pop, "db", "down; us-2")
		o.hear(2*time.Second, map[string]bool{"us-1": true, "us-2": false})
		o.expectPassing(t, "it reports again", true)
		o.hear(4*time.Second, nil)
		o.expectPassing(t, "both are silent", true)
	})
}

func TestSilentCheckerCountsWithoutPolicy(t *testing.T) {
	startObserver(t, database(addrFirst, ""), func(o *observer) {
		o.hear(8*time.Second, map[string]bool{"us-2": false})
		if slices.Contains(o.router.Down(), "db") {
			t.Errorf("down before the lease has ended: %s", o.state("db"))
		}
	})
}

func TestNewAddressInheritsNoVerdict(t *testing.T) {
	startObserver(t, database(addrFirst, mesh.ChecksPrimary), func(o *observer) {
		o.setRefused(addrSecond, true)
		o.update(database(addrSecond, mesh.ChecksPrimary))
		o.expectPassing(t, "at once", false)
		for range 8 {
			o.hear(time.Second, bothUp)
			o.expectPassing(t, "the checkers have the old address", false)
		}
	})
}

// TestNewAddressOfPrimaryServes: the verdicts of the checkers do not change, because both addresses pass.
func TestNewAddressOfPrimaryServes(t *testing.T) {
	startObserver(t, database(addrFirst, mesh.ChecksPrimary), func(o *observer) {
		o.update(database(addrSecond, mesh.ChecksPrimary))
		for range 15 {
			o.hear(time.Second, bothUp)
			o.expectPassing(t, "after the change", true)
		}
		expect(t, o.pop, "db", "up; us-1; us-2")
	})
}

func TestNewAddressBehindAnotherPOP(t *testing.T) {
	db := database(addrFirst, mesh.ChecksPrimary)
	db.At, db.Through = "us-1", "us-1"
	startObserver(t, db, func(o *observer) {
		db.Addr = netip.MustParseAddrPort(addrSecond)
		o.update(db)
		o.hear(2*time.Second, bothUp)
		o.expectPassing(t, "that POP may have the old address", false)
		o.hear(2*time.Second, bothUp)
		o.expectPassing(t, "it has had time to check", true)
	})
}

// TestHostNameFollowsOwnCheck: the checkers may have another address of the name.
func TestHostNameFollowsOwnCheck(t *testing.T) {
	db := database(addrFirst, mesh.ChecksPrimary)
	db.Host = "db.example"
	startObserver(t, db, func(o *observer) {
		o.hear(15*time.Second, map[string]bool{"us-1": false, "us-2": false})
		o.expectPassing(t, "only this POP's address passes", true)
		o.setRefused(addrFirst, true)
		o.hear(15*time.Second, bothUp)
		o.expectPassing(t, "only this POP's address fails", false)
	})
}

func TestFallOfABackendThatOtherPOPsCheck(t *testing.T) {
	db := database(addrFirst, "")
	startObserver(t, db, func(o *observer) {
		if calm, inDoubt := o.monitor.Fall(&db, false), o.monitor.Fall(&db, true); calm != 0 || inDoubt != mesh.DefaultCheck.Fall {
			t.Errorf("up: %d, and in doubt %d", calm, inDoubt)
		}
		o.hear(time.Second, map[string]bool{"us-1": false, "us-2": false})
		if got := o.monitor.Fall(&db, false); got != 1 {
			t.Errorf("down: %d", got)
		}
	})
}

func TestPrimaryKeepsItsAddressUntilItsVerdictIsDown(t *testing.T) {
	db := database(addrFirst, mesh.ChecksPrimary)
	db.Host = "db.example"
	startObserver(t, db, func(o *observer) {
		if got := o.monitor.Fall(&db, true); got != 0 {
			t.Errorf("up and in doubt: %d", got)
		}
		o.mu.Lock()
		o.refused[addrFirst] = true
		o.mu.Unlock()
		o.hear(10*time.Second, bothUp)
		if got := o.monitor.Fall(&db, false); got != 1 {
			t.Errorf("down: %d", got)
		}
	})
}

func TestFailedConnectOfAnotherPOPIsADoubtOnlyIfItLedThroughThisOne(t *testing.T) {
	o := &pop{self: mesh.POP{Node: "eu"}, router: route.NewRouter(affinity.NewAddresses(0, 0))}
	var doubted []string
	m := monitor.New(monitor.Config{Self: o.self}, o.router, o, o, zerolog.Nop())
	m.UseNames(nil, func(ids []string) { doubted = append(doubted, ids...) })
	o.router.Update(&mesh.Snapshot{Self: o.self, Backends: mesh.NewBackends([]mesh.Backend{{ID: "beside", At: "eu"}, {ID: "direct"}}...)}, time.Now())
	m.MergeRemote("us", gossip.Load{Life: 1, Seq: 1, Suspects: []string{"beside", "direct"}}, time.Now())
	if !slices.Equal(doubted, []string{"beside"}) {
		t.Errorf("in doubt: %v", doubted)
	}
}

func TestTextCheckCountsTheVerdictsOfOtherPOPs(t *testing.T) {
	db := database(addrFirst, mesh.ChecksPrimary)
	startObserver(t, db, func(o *observer) {
		check, _ := mesh.ParseCheck("tcp expect=primary")
		db.Check = &check
		o.setRefused(addrFirst, true)
		o.update(db)
		o.hear(10*time.Second, bothUp)
		o.expectPassing(t, "the other POPs say up", true)
	})
}

func TestPOPThatStillConnectsKeepsItsVerdict(t *testing.T) {
	db := database(addrFirst, mesh.ChecksPrimary)
	db.Region = "eu"
	startObserver(t, db, func(o *observer) {
		for _, db.At = range []string{"region:eu", "eu", ""} {
			o.update(db)
			for range 12 {
				o.expectPassing(t, "with the POP "+db.At, true)
				o.hear(time.Second, nil)
			}
		}
	})
}

func TestNewCheckerOfARegionInheritsNoVerdict(t *testing.T) {
	db := database(addrFirst, mesh.ChecksPrimary)
	startObserver(t, db, func(o *observer) {
		o.setRefused(addrFirst, true)
		db.At = "region:eu"
		o.update(db)
		synctest.Wait()
		if slices.ContainsFunc(o.monitor.Verdicts("db"), func(v api.Verdict) bool { return v.POP == "eu" && v.Up }) {
			t.Errorf("eu repeats the verdict of another network: %s", o.state("db"))
		}
	})
}
