package warnings

import (
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/history"
	"github.com/edgeproxy/edgeproxy/health/monitor"
	"github.com/edgeproxy/edgeproxy/node/internal/status/failures"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
)

// changeOfTo returns a change that gives the service shop its first --to.
func changeOfTo(id string, at int64, to string) history.Change {
	cells := []history.Cell{{Column: "value", New: crdt.TextValue(to)}}
	return history.Change{ID: id, At: at, Complete: true, Rows: []history.Row{{Table: "options", Key: crdt.TextValue("services/shop/send_to"), Cells: cells}}}
}

func TestLastWorkingBackendIsNotOfferedForADrain(t *testing.T) {
	failing := func(id string) failures.BackendFailure {
		return failures.BackendFailure{ID: id, App: "next", Reason: outcome.ServerError}
	}
	for name, c := range map[string]struct {
		setUp   func(*fakePOP)
		command string
	}{
		"the only one":  {func(*fakePOP) {}, "edgeproxy backend list\nedgeproxy undo us:4"},
		"another works": {func(p *fakePOP) { p.addBackend("next-2", "next") }, "edgeproxy backend drain next-1"},
		"both fail": {func(p *fakePOP) {
			p.addBackend("next-2", "next")
			p.findings.Backends = append(p.findings.Backends, failing("next-2"))
		}, "edgeproxy backend list\nedgeproxy undo us:4"},
		"the dry run warns":     {func(p *fakePOP) { p.undoWarns = true }, "edgeproxy backend list\nedgeproxy history us:4"},
		"no change is known":    {func(p *fakePOP) { p.changes = nil }, "edgeproxy backend list"},
		"its clients have left": {func(p *fakePOP) { p.findings.Backends[0].LostClients = true }, "edgeproxy backend list"},
	} {
		us, _ := twoPOPs()
		us.addService("shop", ":80", "send_to", "shop=50,next=50")
		us.addBackend("shop-1", "shop")
		us.addBackend("next-1", "next")
		us.changes, us.findings.Backends = []history.Change{changeOfTo("us:4", 1e12, "shop=50,next=50")}, []failures.BackendFailure{failing("next-1")}
		c.setUp(us)
		if w := us.list()[0]; w.Command != c.command || strings.Contains(w.Text, "us:4") != strings.Contains(c.command, "us:4") {
			t.Errorf("%s: got %+v", name, w)
		}
	}
}

func TestLossIsNoOutageIfOtherAppsServeOnEachWay(t *testing.T) {
	withOption := func(name, value string) func(*fakePOP) {
		return func(p *fakePOP) {
			p.rows.NamedOptions = append(p.rows.NamedOptions, []any{"services/shop/" + name, value})
		}
	}
	for name, c := range map[string]struct {
		setUp      func(*fakePOP)
		severity   string
		offersUndo bool
	}{
		"a canary":            {func(*fakePOP) {}, risk, false},
		"its backend is down": {func(p *fakePOP) { p.apps = map[string]monitor.App{"next": {Down: []string{"next-1"}}} }, risk, true},
		"one backend is left": {func(p *fakePOP) { p.addBackend("next-2", "next") }, outage, true},
		"a rule":              {withOption("match", "next if header X-Next"), outage, true},
		"a route":             {withOption("restrict_routes", "/new to=next"), outage, true},
		"its own listener":    {func(p *fakePOP) { p.addService("next", ":81") }, outage, true},
		"no other app serves": {func(p *fakePOP) { p.rows.Backends = nil }, outage, true},
		"only a fallback serves": {func(p *fakePOP) {
			p.rows.Backends = nil
			p.addBackend("sorry-1", "sorry")
			withOption("fallback", "sorry")(p)
		}, outage, true},
	} {
		us, _ := twoPOPs()
		us.addService("shop", ":80", "http", "1.1", "send_to", "shop=50,next=50")
		us.addBackend("shop-1", "shop")
		us.facts.Losses = []api.AppWarning{{App: "next", Lost: 1, Text: "lost", Command: "edgeproxy undo us:5"}}
		c.setUp(us)
		var got api.Warning
		for _, w := range us.list() {
			if w.Help == "backends-lost-by-a-change" {
				got = w
			}
		}
		if got.Severity != c.severity || strings.Contains(got.Command, "undo") != c.offersUndo {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}

func TestUndoneReleaseIsStillCitedInPlaceOfItsDrain(t *testing.T) {
	us, _ := twoPOPs()
	us.addService("shop", ":80")
	us.addBackend("shop-1", "shop")
	us.addBackend("next-1", "next")
	drain := history.Change{ID: "us:5", At: 1e12 - 1e3, Rows: []history.Row{{Table: "backends", Key: crdt.TextValue("shop-1"), Existed: true}}}
	us.changes = []history.Change{{ID: "us:6", At: 1e12 + 9e3, Author: history.Author{Undoes: "us:5 us:4"}}, drain, changeOfTo("us:4", 1e12-2e3, "next")}
	us.failing = []failures.Failure{{App: "shop", Reason: outcome.ServerError.String(), Since: 1e9, FormerApp: "next"}}
	if w := us.list()[0]; !strings.Contains(w.Text, "2s after the change us:4, which is undone") {
		t.Errorf("got %+v", w)
	}
}

func TestWrongRouteComesBeforeItsFailuresInOneGroup(t *testing.T) {
	us, _ := twoPOPs()
	us.addService("shop", ":80", "http", "1.1", "restrict_routes", "/api to=apii\n/blog to=blog")
	us.addBackend("shop-1", "shop")
	us.addBackend("blog-1", "blog")
	us.findings.Sites = map[string]outcome.Verdict{"shop": {NoBackendFor: []string{"apii"}}}
	us.failing = []failures.Failure{{App: "apii", Reason: outcome.NoBackend.String()}, {App: "blog", Reason: outcome.ServerError.String()}}
	us.facts.Losses = []api.AppWarning{{App: "shop", Text: "a change of a route"}}
	got := ""
	for _, w := range us.list() {
		got += w.Help + "=" + w.Group + " "
	}
	if !strings.HasPrefix(got, "backends-lost-by-a-change=shop clients-fail=shop clients-fail=blog ") {
		t.Error(got)
	}
}
