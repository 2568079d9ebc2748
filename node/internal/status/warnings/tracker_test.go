package warnings

import (
	"bytes"
	"fmt"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/history"
	"github.com/edgeproxy/edgeproxy/geo/steering"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/protocol"
	"github.com/edgeproxy/edgeproxy/health/monitor"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/status/failures"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
	"github.com/edgeproxy/edgeproxy/proxy/requestlog"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/rs/zerolog"
)

// fakePOP has a real router and a real tracker, and plays all other parts.
type fakePOP struct {
	hadClients bool
	served     map[string]bool // sites, each followed by a path
	tried      []string        // the ids of each dry run
	undoWarns  bool
	unchecked  string // the backend without verdicts
	lastHeard  time.Time
	changes    []history.Change
	facts      Facts
	rows       mesh.Rows
	verdicts   []route.HealthStatus
	self       poplist.POP
	third      poplist.POP // neither of the two POPs of the test
	apps       map[string]monitor.App
	unreached  []mesh.Fault
	unspread   []mesh.Backend
	faults     []mesh.Fault
	failing    []failures.Failure
	findings   failures.Findings
	state      steering.State

	peer    *fakePOP
	router  *route.Router
	tracker *Tracker
	log     bytes.Buffer
	watched []api.AppWarning
	seq     uint64
}

func (p *fakePOP) Facts() Facts                                { return p.facts }
func (p *fakePOP) Faults() []mesh.Fault                        { return p.faults }
func (p *fakePOP) AllowsBackend(netip.Addr) bool               { return false }
func (p *fakePOP) IsShared(a netip.Addr) bool                  { return a.String() == "10.50.0.1" }
func (p *fakePOP) Unspread() []mesh.Backend                    { return p.unspread }
func (p *fakePOP) Apps(time.Time) map[string]monitor.App       { return p.apps }
func (p *fakePOP) LastHeard(string) (time.Time, bool)          { return p.lastHeard, !p.lastHeard.IsZero() }
func (p *fakePOP) Unreached() []mesh.Fault                     { return p.unreached }
func (p *fakePOP) State() steering.State                       { return p.state }
func (p *fakePOP) NotReady() []string                          { return []string{"the disk is full"} }
func (p *fakePOP) QueuedAtPeers(string, time.Time) int64       { return 0 }
func (p *fakePOP) Failing(time.Time) []failures.Failure        { return p.failing }
func (p *fakePOP) Findings() failures.Findings                 { return p.findings }
func (p *fakePOP) HadClients(string) bool                      { return p.hadClients }
func (p *fakePOP) Changes(time.Time) []history.Change          { return p.changes }
func (p *fakePOP) Watchers() int                               { return 0 }
func (p *fakePOP) SetWarnings(w []api.AppWarning, _ time.Time) { p.watched = w }

func (p *fakePOP) HasServedBelow(site, path string) bool { return p.served[site+path] }

func (p *fakePOP) Verdicts(id string) []api.Verdict {
	if id == p.unchecked {
		return nil
	}
	return []api.Verdict{{POP: p.self.Name}}
}

func (p *fakePOP) TryUndo(ids []string) (isClean, hasFinished bool) {
	p.tried = append(p.tried, strings.Join(ids, " "))
	return !p.undoWarns, true
}

func (p *fakePOP) POPs() *poplist.List {
	l := &poplist.List{Self: p.self, Peers: []poplist.POP{p.peer.self, p.third}}
	l.Alive = slices.DeleteFunc(slices.Clone(l.Peers), func(x poplist.POP) bool { return !x.Alive })
	return l
}

func member(name string) poplist.POP {
	return poplist.POP{Name: name, Region: "us", Alive: true, Tags: map[string]string{protocol.Tag: strconv.Itoa(protocol.Current)}}
}

func twoPOPs() (us, eu *fakePOP) {
	us, eu = &fakePOP{self: member("us")}, &fakePOP{self: member("eu")}
	us.peer, eu.peer = eu, us
	for _, p := range []*fakePOP{us, eu} {
		p.third, p.router = member("za"), route.NewRouter(affinity.NewAddresses(0, 0))
		p.tracker = NewTracker(Parts{Self: p.self.Name, Router: p.router, Mesh: p, Health: p, Readiness: p, Outcomes: p, POP: p}, p, zerolog.New(&p.log))
	}
	return us, eu
}

// list returns all that the POP lists, and sends its load report to the other one.
func (p *fakePOP) list() []api.Warning {
	p.router.Update(mesh.NewSnapshot(mesh.POP{Node: p.self.Name, Region: "us"}, p.rows, nil), time.Now())
	p.router.Judge(p.verdicts, time.Now())
	all := slices.Concat(p.tracker.List())
	report := p.router.Whole(new(route.Reporter), time.Now())
	p.seq++
	report.POP, report.Seq = p.self.Name, p.seq
	p.peer.router.Learn(report, time.Now())
	return all
}

// share gives the other POP all that POPs have in common: rows, members, health, the outcomes of clients, and
// the settings that are usually the same.
func (p *fakePOP) share() {
	q := p.peer
	q.rows, q.third, q.verdicts, q.apps, q.faults, q.failing = p.rows, p.third, p.verdicts, p.apps, p.faults, p.failing
	q.unspread = p.unspread
	q.facts.Losses, q.facts.Maintenance = p.facts.Losses, p.facts.Maintenance
	q.facts.Listener, q.facts.HasZones, q.self.Tags, q.self.Position = p.facts.Listener, p.facts.HasZones, p.self.Tags, p.self.Position
}

// row returns a row with these columns, which are given as name, value, name, value.
func row(table string, pairs ...any) []any {
	t := mesh.Tables.Get(table)
	r := make([]any, len(t.Columns))
	for pair := range slices.Chunk(pairs, 2) {
		r[t.Index(pair[0].(string))] = pair[1]
	}
	return r
}

func (p *fakePOP) addBackend(id, app string, pairs ...any) {
	p.rows.Backends = append(p.rows.Backends, row("backends", append([]any{"id", id, "app", app, "region", "us", "wg_ip", "10.0.0.1", "port", int64(80), "healthy", int64(1), "weight", int64(1)}, pairs...)...))
}

func (p *fakePOP) addService(app, listen string, options ...string) {
	p.rows.Services = append(p.rows.Services, row("services", "app", app, "listen", listen))
	for pair := range slices.Chunk(options, 2) {
		p.rows.NamedOptions = append(p.rows.NamedOptions, []any{"services/" + app + "/" + pair[0], pair[1]})
	}
}

func TestEveryKindIsRaisedAtOnePOPAndReadAtAnother(t *testing.T) {
	for i, k := range kinds {
		if kindIndex(api.Warning{Help: k.id}) != i {
			continue
		}
		t.Run(k.id, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				us, eu := twoPOPs()
				causes[k.id](us)
				us.share()
				us.list()
				time.Sleep(pollInterval)
				us.list()
				all := slices.DeleteFunc(eu.list(), func(w api.Warning) bool { return w.Help != k.id })
				if len(all) != 1 || all[0].Since.IsZero() || k.local && (all[0].POP != "us" || !strings.Contains(all[0].Text, "us")) {
					t.Errorf("eu lists %+v", all)
				}
				if slices.ContainsFunc(eu.tracker.toSendLocked(time.Now().Add(time.Minute)), func(w api.Warning) bool { return w.Help == k.id }) {
					t.Error("eu finds it by itself, so every POP would send it")
				}
				if !slices.ContainsFunc(eu.watched, func(w api.AppWarning) bool { return w.Help == k.id }) {
					t.Errorf("watchers get %+v", eu.watched)
				}
			})
		})
	}
}

func TestKindsAreTheEntriesOfTheManual(t *testing.T) {
	page, err := os.ReadFile("../../../../docs/troubleshooting.md")
	if err != nil {
		t.Fatal(err)
	}
	_, entries, _ := strings.Cut(string(page), "\n## Warnings\n")
	var anchors []string
	for _, heading := range regexp.MustCompile(`(?m)^### (.*)`).FindAllStringSubmatch(entries, -1) {
		anchor := strings.ReplaceAll(strings.ToLower(heading[1]), " ", "-")
		if anchors = append(anchors, anchor); kindIndex(api.Warning{Help: anchor}) < 0 {
			t.Errorf("no kind has the ID %s", anchor)
		}
	}
	for _, k := range kinds {
		if !slices.Contains(anchors, k.id) {
			t.Errorf("troubleshooting.md has no entry %s", k.id)
		}
	}
}

func TestOnlyALongStartWarnsAtOtherPOPs(t *testing.T) {
	for _, overdue := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			us, eu := twoPOPs()
			us.state, us.facts.SyncOverdue = "starting", overdue
			us.list()
			time.Sleep(pollInterval)
			if own, remote := us.list(), eu.list(); len(own) != 1 || (len(remote) == 1) != overdue {
				t.Errorf("overdue %v: it has the warnings %v, and its peer %v", overdue, own, remote)
			}
		})
	}
}

func TestWarningBeginsAndEndsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		us, eu := twoPOPs()
		us.facts.Offset = time.Second
		began := us.list()[0].Since
		time.Sleep(time.Second)
		us.facts.Offset = 2 * time.Second
		if all := us.list(); !all[0].Since.Equal(began) {
			t.Errorf("a new text has changed the start: %+v", all)
		}
		us.facts.Offset = 0
		if all := append(us.list(), eu.list()...); len(all) > 0 || len(eu.router.Reported(time.Now())[0].Notes[notesTopic]) > 0 {
			t.Errorf("a healthy POP has %+v, or sends notes", all)
		}
		if log := us.log.String(); strings.Count(log, "warning begins") != 1 || strings.Count(log, "warning ends") != 1 || eu.log.Len() > 0 {
			t.Errorf("us logs %s and eu %s", log, &eu.log)
		}
	})
}

func TestRepairAlsoEndsTheCopyOfAnotherPOP(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		us, eu := twoPOPs()
		us.facts.PublicDNS = []api.Warning{{Subject: "zone", Text: "leaves out"}}
		eu.facts = us.facts
		us.list()
		time.Sleep(pollInterval)
		us.list()
		if all := eu.list(); len(all) != 1 {
			t.Errorf("want the warning once: %+v", all)
		}
		eu.facts.PublicDNS = nil
		if all := eu.list(); len(all) > 0 {
			t.Errorf("after the repair: %+v", all)
		}
	})
}

func TestFailingPOPThatSendsNothingIsNamed(t *testing.T) {
	_, eu := twoPOPs()
	eu.third.State = steering.Failing
	if all := eu.list(); len(all) != 1 || !strings.HasPrefix(all[0].Text, "za is not ready") {
		t.Errorf("%+v", all)
	}
}

func TestReportHasLimitsAndKeepsOutages(t *testing.T) {
	us, eu := twoPOPs()
	for i := range 40 {
		us.facts.PublicDNS = append(us.facts.PublicDNS, api.Warning{Subject: fmt.Sprint(i), Text: strings.Repeat("ü<", 1000), Command: strings.Repeat("rm ", 1000)})
	}
	us.unreached = []mesh.Fault{{App: "web"}}
	us.list()
	all := eu.list()
	if len(all) != maxSent || all[0].Severity != outage || len(all[1].Text) > maxText+20 || strings.Contains(all[1].Command, "rm") || !strings.Contains(fmt.Sprint(all), "25 more warnings") {
		t.Errorf("%d warnings: %+v", len(all), all)
	}
}

func TestAdviceOfALaterVersionIsNoWarning(t *testing.T) {
	us, eu := twoPOPs()
	us.router.SetNotes(notesTopic, encode([]api.Warning{{Help: "new-hint", Severity: advice}, {Help: "new-kind", Severity: "unheard-of"}}))
	report := us.router.Whole(new(route.Reporter), time.Now())
	report.POP, report.Seq = "us", 1
	eu.router.Learn(report, time.Now())
	if list, hints := eu.tracker.List(); len(list) != 1 || list[0].Severity != risk || len(hints) != 1 || hints[0].Help != "new-hint" {
		t.Errorf("warnings %+v, advice %+v", list, hints)
	}
}

func TestOutageStaysOneWarningWhileItsReasonChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		us, _ := twoPOPs()
		us.failing = []failures.Failure{{POP: "us", App: "web", Reason: "connect_failed", Failed: 5}}
		first := us.list()[0]
		time.Sleep(time.Minute)
		us.failing = []failures.Failure{{POP: "eu", App: "web", Reason: "connect_failed", Failed: 3}, {POP: "us", App: "web", Reason: "no_backend", Failed: 5}}
		all := us.list()
		if len(all) != 1 || keyOf(all[0]) != keyOf(first) || !all[0].Since.Equal(first.Since) || !strings.Contains(all[0].Text, outcome.Cause("no_backend")) {
			t.Errorf("%+v became %+v", first, all)
		}
	})
}

// pastWarnings implements Past.
type pastWarnings []requestlog.PastWarning

func (p *pastWarnings) AddWarning(w requestlog.PastWarning) { *p = append(*p, w) }

func TestOutageOfClientsIsKeptHoweverShort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		us, _ := twoPOPs()
		var past pastWarnings
		us.tracker.parts.Past = &past
		us.failing = []failures.Failure{{POP: "us", App: "web", Reason: "connect_failed", Failed: 5}}
		us.list()
		time.Sleep(time.Second)
		us.failing = nil
		us.list()
		if len(past) != 1 || past[0].Help != "clients-fail" {
			t.Errorf("the past warnings are %+v, want the outage", past)
		}
	})
}

// stuckPOP takes a minute for its first facts.
type stuckPOP struct {
	*fakePOP
	polls atomic.Int32
}

func (p *stuckPOP) Facts() Facts {
	if p.polls.Add(1) == 1 {
		time.Sleep(time.Minute)
	}
	return Facts{}
}

func TestPollsGoOnSoonAfterAStuckOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		us, _ := twoPOPs()
		us.list()
		pop := &stuckPOP{fakePOP: us}
		us.tracker.parts.POP = pop
		go us.tracker.Run(t.Context())
		if time.Sleep(time.Minute + 20*time.Second); pop.polls.Load() < 2 {
			t.Error("no second poll")
		}
	})
}

func TestReportsAreNotDecodedWithoutAReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		us, eu := twoPOPs()
		eu.list()
		us.facts.Offset, eu.facts.Unsent = time.Second, "the disk is full"
		us.list()
		eu.tracker.Signal()
		go eu.tracker.Run(t.Context())
		time.Sleep(2 * pollInterval)
		if synctest.Wait(); len(eu.watched) != 1 || eu.watched[0].Help != "changes-not-sent" {
			t.Errorf("the feed has %+v", eu.watched)
		}
	})
}

func TestBackendOfAJoiningPOPIsNotLost(t *testing.T) {
	us, _ := twoPOPs()
	causes["backend-of-a-lost-pop"](us)
	us.facts.Joining = []string{"gone"}
	if all := us.list(); len(all) > 0 {
		t.Errorf("warnings: %+v", all)
	}
}

func TestAdviceIsApartFromTheWarnings(t *testing.T) {
	us, _ := twoPOPs()
	causes["maintenance"](us)
	us.list()
	if list, hints := us.tracker.List(); len(list) != 0 || len(hints) != 1 || hints[0].Help != "maintenance" {
		t.Errorf("warnings %+v, advice %+v", list, hints)
	}
}
