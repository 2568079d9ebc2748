package warnings

import (
	"bytes"
	"fmt"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/frontdoor"
	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/internal/outcome"
	"github.com/edgeproxy/edgeproxy/internal/ratelimit"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/health"
	"github.com/edgeproxy/edgeproxy/node/internal/outcomes"
	"github.com/edgeproxy/edgeproxy/node/internal/poplist"
	"github.com/edgeproxy/edgeproxy/node/internal/poptags"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/rs/zerolog"
)

// fakePOP has a real router and a real tracker, and plays all other parts.
type fakePOP struct {
	facts     Facts
	rows      mesh.Rows
	verdicts  []route.HealthStatus
	self      poplist.POP
	third     poplist.POP // neither of the two POPs of the test
	apps      map[string]health.App
	unreached []mesh.Fault
	faults    []mesh.Fault
	failing   []outcomes.Failure
	findings  outcomes.Findings
	state     frontdoor.State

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
func (p *fakePOP) Apps(time.Time) map[string]health.App        { return p.apps }
func (p *fakePOP) LastHeard(string) (time.Time, bool)          { return time.Time{}, false }
func (p *fakePOP) Unreached() []mesh.Fault                     { return p.unreached }
func (p *fakePOP) State() frontdoor.State                      { return p.state }
func (p *fakePOP) NotReady() []string                          { return []string{"the disk is full"} }
func (p *fakePOP) Failing(time.Time) []outcomes.Failure        { return p.failing }
func (p *fakePOP) Findings() outcomes.Findings                 { return p.findings }
func (p *fakePOP) Watchers() int                               { return 0 }
func (p *fakePOP) SetWarnings(w []api.AppWarning, _ time.Time) { p.watched = w }

func (p *fakePOP) POPs() *poplist.List {
	l := &poplist.List{Self: p.self, Peers: []poplist.POP{p.peer.self, p.third}}
	l.Alive = slices.DeleteFunc(slices.Clone(l.Peers), func(x poplist.POP) bool { return !x.Alive })
	return l
}

func member(name string) poplist.POP {
	p := poplist.POP{Name: name, Region: "us", Alive: true, Tags: map[string]string{poptags.Tunnel: "1"}}
	poplist.AddAbilities(p.Tags, poplist.Own)
	return p
}

func twoPOPs() (us, eu *fakePOP) {
	us, eu = &fakePOP{self: member("us")}, &fakePOP{self: member("eu")}
	us.peer, eu.peer = eu, us
	for _, p := range []*fakePOP{us, eu} {
		p.third, p.router = member("za"), route.NewRouter(route.NewAffinity(0, 0))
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

// causes raise each kind of warning. Each is applied to one POP.
var causes = map[string]func(*fakePOP){
	"clients-fail": func(p *fakePOP) {
		p.failing = []outcomes.Failure{{POP: "us", App: "web", Reason: "timeout", Failed: 5, Seconds: 10}}
	},
	"backend-fails": func(p *fakePOP) {
		p.findings.Backends = []outcomes.BackendFailure{{ID: "a", App: "web", Reason: outcome.Cut}}
	},
	"name-lost": func(p *fakePOP) { p.findings.LostNames = []outcome.LostName{{Name: "shop.example", App: "web"}} },
	"pop-full":  func(p *fakePOP) { p.findings.Full = true },
	"backends-lost-by-a-change": func(p *fakePOP) {
		p.facts.Losses = []api.AppWarning{{App: "web", Lost: 3, Warning: api.Warning{Text: "lost"}}}
	},
	"several-primaries": func(p *fakePOP) {
		p.addService("db", ":5432", "checks", "primary")
		p.addBackend("a", "db")
		p.addBackend("b", "db")
		p.verdicts = []route.HealthStatus{{Backend: "a"}, {Backend: "b"}}
	},
	"backends-down":        func(p *fakePOP) { p.apps = map[string]health.App{"web": {Down: []string{"a (down)"}}} },
	"backends-unreachable": func(p *fakePOP) { p.unreached = []mesh.Fault{{App: "web", Error: "no route"}} },
	"no-backend":           func(p *fakePOP) { p.addService("web", ":80") },
	"all-clients-denied": func(p *fakePOP) {
		p.addService("web", ":80")
		p.rows.ClientRules = [][]any{row("client_rules", "id", "x", "clients", "all", "action", "deny")}
	},
	"app-closed": func(p *fakePOP) { p.addService("web", "nowhere") },
	"pop-fault":  func(p *fakePOP) { p.faults = []mesh.Fault{{POP: "us", App: "web", Listen: ":80", Error: "in use"}} },
	"fallback-in-use": func(p *fakePOP) {
		p.addService("web", ":80", "fallback", "sorry")
		p.addBackend("a", "sorry")
	},
	"certificate":  func(p *fakePOP) { p.facts.Certificates = []api.Certificate{{File: "a.crt", NotAfter: time.Now()}} },
	"buffers-full": func(p *fakePOP) { p.facts.BufferFault, p.facts.BufferFaultAt = os.ErrPermission, time.Now() },
	"routes-ignored": func(p *fakePOP) {
		p.addService("web", ":80", "http", "1.1", "restrict_routes", "/a status=404")
		p.third.Tags = nil
	},
	"route-bypassed": func(p *fakePOP) {
		p.addService("web", ":80", "http", "1.1", "restrict_routes", "/a status=404")
		p.addService("side", ":81", "http", "1.1", "restrict_routes", "/web to=web strip")
	},
	"limit-hits-visitors": func(p *fakePOP) { p.facts.RateLimits = []ratelimit.Finding{{Hidden: true}} },
	"site-in-maintenance": func(p *fakePOP) { p.addService("web", ":80", "http", "1.1", "restrict_maintenance", "on") },
	"apps-mixed": func(p *fakePOP) {
		p.facts.Listener.Addr = ":8080"
		p.addBackend("a", "web")
		p.addBackend("b", "db")
	},
	"backend-of-a-lost-pop": func(p *fakePOP) { p.addBackend("a", "web"); p.rows.Pops = [][]any{{"a", "gone"}} },
	"backend-without-pop":   func(p *fakePOP) { p.addBackend("a", "web", "wg_ip", "127.0.0.1") },
	"duplicate-agent-id":    func(p *fakePOP) { p.facts.AgentClashes = []api.Warning{{Text: "two agents"}} },
	"docker-agent":          func(p *fakePOP) { p.facts.DockerAgents = []api.Warning{{Text: "Docker does not answer"}} },
	"public-dns":            func(p *fakePOP) { p.facts.PublicDNS = []api.Warning{{Text: "leaves out"}} },
	"name-server": func(p *fakePOP) {
		p.facts.HasZones, p.rows.DNSRecords = true, [][]any{{"1", "@", "NS", "ns1"}, {"2", "ns1", "A", "203.0.113.1"}}
	},
	"alias-without-app": func(p *fakePOP) { p.rows.DNSRecords = [][]any{{"1", "@", "ALIAS", "web"}} },
	"invalid-rows":      func(p *fakePOP) { p.addBackend("a", "web", "port", "eighty") },
	"forwarded-headers": func(p *fakePOP) {
		p.rows.Services, p.facts.HTTPClients = [][]any{row("services", "app", "web", "listen", ":443", "mode", "tls-terminate", "sni", "*")}, []string{"web"}
	},
	"service-policy":       func(p *fakePOP) { p.addService("web", ":80", "fallback", "nothing") },
	"weight-zero":          func(p *fakePOP) { p.addBackend("a", "web", "weight", int64(0)) },
	"unknown-cluster-key":  func(p *fakePOP) { p.facts.UnknownKey = "unknown key" },
	"expulsion-incomplete": func(p *fakePOP) { p.facts.Expelling = []string{"stolen"} },
	"pop-not-ready":        func(p *fakePOP) { p.state = frontdoor.Failing },
	"pop-does-not-answer":  func(p *fakePOP) { p.third.Alive, p.third.Failed = false, true },
	"changes-not-sent":     func(p *fakePOP) { p.facts.Unsent = "the disk is full" },
	"open-transaction":     func(p *fakePOP) { p.facts.OpenTransaction = "sqlite3 keeps a transaction open" },
	"lost-write-ahead-log": func(p *fakePOP) { p.facts.LostLog = "the log is gone" },
	"network-file-system":  func(p *fakePOP) { p.facts.NetworkFileSystem = "nfs" },
	"hub-drops-packets":    func(p *fakePOP) { p.facts.HubProblems = []string{"packets are lost"} },
	"detour":               func(p *fakePOP) { p.facts.Paths = map[string]poplist.Path{"za": {Via: "eu"}} },
	"address-family": func(p *fakePOP) { // no route leads to a link-local address without a zone
		p.self.Addr, p.third.Addr = netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("fe80::1")
	},
	"settings-differ": func(p *fakePOP) {
		p.self.Tags[poptags.Settings] = poptags.HashSettings(map[string]string{"strict_limits": "true"})
		p.third.Tags[poptags.Settings] = poptags.HashSettings(map[string]string{"strict_limits": "false"})
	},
	"pop-too-old": func(p *fakePOP) { p.addService("web", ":80", "fallback", "sorry"); p.third.Tags = nil },
	"clock":       func(p *fakePOP) { p.facts.Offset = -time.Second },
	"maintenance": func(p *fakePOP) { p.facts.Maintenance = []api.Warning{{Text: "in maintenance"}} },
	"region-too-large": func(p *fakePOP) {
		p.self.Tags[poptags.Position], p.third.Tags[poptags.Position] = "set", "set"
		p.self.Position = geo.Cities()[0].Position.Vector()
		for i := 1; i == 1 || p.third.Position.Distance(p.self.Position) <= farKm; i++ {
			p.third.Position = geo.Cities()[i].Position.Vector()
		}
	},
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
	page, err := os.ReadFile("../../../docs/troubleshooting.md")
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
		if all := append(us.list(), eu.list()...); len(all) > 0 || len(eu.router.Reported(time.Now())[0].Notes(notesTopic)) > 0 {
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
	eu.third.State = frontdoor.Failing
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

func TestOldPOPIsNoWarningUntilARowNeedsIt(t *testing.T) {
	_, eu := twoPOPs()
	eu.third.Tags = nil
	eu.addService("web", ":80")
	eu.addBackend("a", "web")
	if all := eu.list(); len(all) > 0 {
		t.Errorf("%+v", all)
	}
}

func TestOutageStaysOneWarningWhileItsReasonChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		us, _ := twoPOPs()
		us.failing = []outcomes.Failure{{POP: "us", App: "web", Reason: "connect_failed", Failed: 5}}
		first := us.list()[0]
		time.Sleep(time.Minute)
		us.failing = []outcomes.Failure{{POP: "eu", App: "web", Reason: "connect_failed", Failed: 3}, {POP: "us", App: "web", Reason: "no_backend", Failed: 5}}
		all := us.list()
		if len(all) != 1 || keyOf(all[0]) != keyOf(first) || !all[0].Since.Equal(first.Since) || !strings.Contains(all[0].Text, outcome.Cause("no_backend")) {
			t.Errorf("%+v became %+v", first, all)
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
