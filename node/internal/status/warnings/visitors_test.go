package warnings

import (
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/history"
	"github.com/edgeproxy/edgeproxy/geo/steering"
	"github.com/edgeproxy/edgeproxy/health/monitor"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/status/failures"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
	"github.com/edgeproxy/edgeproxy/proxy/ratelimit"
)

func TestOneOutageIsOneSentence(t *testing.T) {
	us, _ := twoPOPs()
	us.changes = []history.Change{{ID: "eu:8", At: 1e12 + 60e3}, {ID: "eu:7", At: 1e12 - 60e3}}
	us.failing = []failures.Failure{{POP: "eu", App: "web", Reason: "timeout", Failed: 3}, // without details
		{POP: "us", App: "web", Reason: outcome.ByPOP, Served: 1, Failed: 9, Seconds: 20, Since: 1e9, Status: 429, Where: "/cart"}}
	const want = "web: 12 of 13 clients failed at eu, us for /cart in the last 20 s: a route or the POP answers with status 429; " +
		"it began at 2001-09-09 01:46:40 UTC, 1m0s after the change eu:7"
	if all := us.list(); len(all) != 1 || all[0].Text != want || !strings.Contains(all[0].Command, "service accept web") {
		t.Errorf("got %+v", all)
	}
}

func TestUndoIsOfferedIfTheHistoryHasTheWholeChange(t *testing.T) {
	rows := []history.Row{{Table: "services", Key: crdt.TextValue("web")}}
	for name, change := range map[string]history.Change{"whole": {Rows: rows, Complete: true}, "in part": {Rows: rows}, "a restore": {Complete: true}} {
		us, _ := twoPOPs()
		change.ID, change.At = "eu:7", 1e12
		us.changes = []history.Change{change}
		us.failing = []failures.Failure{{App: "web", Since: 1e9, Place: "/cart", Where: "/cart"}}
		w := us.list()[0]
		for _, command := range []string{w.Command, w.PathlessCommand} {
			if !strings.Contains(w.Text, "eu:7") || strings.HasSuffix(command, "\nedgeproxy undo eu:7") != (name == "whole") {
				t.Errorf("%s: got %+v", name, w)
			}
		}
	}
}

func TestNoUndoIsOfferedForAnUndoneChangeOrAnUndo(t *testing.T) {
	change := func(id string, second int64, undoes string) history.Change {
		rows := []history.Row{{Table: "services", Key: crdt.TextValue("web")}}
		return history.Change{ID: id, At: 1e12 + second*1e3, Author: history.Author{Undoes: undoes}, Rows: rows, Complete: true}
	}
	for name, c := range map[string]struct {
		later      []history.Change
		ending     string
		offersUndo bool
	}{
		"undone":            {[]history.Change{change("eu:8", 9, "us:4 eu:7")}, "eu:7, which is undone", false},
		"undone at once":    {[]history.Change{change("eu:8", 1, "eu:7")}, "eu:8", false},
		"another is undone": {[]history.Change{change("eu:8", 9, "eu:70")}, "eu:7", true},
		"made again":        {[]history.Change{change("eu:9", 20, "eu:8"), change("eu:8", 9, "eu:7")}, "eu:7", true},
	} {
		us, _ := twoPOPs()
		us.changes = append(c.later, change("eu:7", -1, ""))
		us.failing = []failures.Failure{{App: "web", Since: 1e9}}
		if w := us.list()[0]; !strings.HasSuffix(w.Text, c.ending) || strings.Contains(w.Command, "undo") != c.offersUndo {
			t.Errorf("%s: got %+v", name, w)
		}
	}
}

func TestWarningsOfASiteCountRequestsAndHaveAPathlessWording(t *testing.T) {
	us, eu := twoPOPs()
	us.findings.Sites = map[string]outcome.Verdict{"web": {Gone: []string{"/jane"}}}
	us.list()
	v := &view{snap: &mesh.Snapshot{Services: []mesh.Service{{App: "web", HTTP: "http/1.1"}}}}
	w := failureWarning(v, failures.Failure{App: "web", Failed: 9, Place: "/jane", Where: "writes to /jane"}, nil)
	if !strings.Contains(w.Text, "9 of 9 requests failed") || !strings.Contains(w.PathlessCommand, "requests --app web") {
		t.Errorf("got %+v", w)
	}
	for _, w := range []api.Warning{w, eu.list()[0]} {
		if !strings.Contains(w.Text, "jane") || w.PathlessText == "" || strings.Contains(w.PathlessText+w.PathlessCommand, "jane") {
			t.Errorf("got %+v", w)
		}
	}
}

func TestNoProbeIsSuggestedForAnAppThatGetsOnlyReplays(t *testing.T) {
	for app, wantsProbe := range map[string]bool{"router": true, "listens": true, "tenants": false, "spare": false} {
		us, _ := twoPOPs()
		us.addService("router", ":80", "http", "1.1", "replay", "1")
		us.addService("listens", ":81", "restrict_replay_from", "router")
		us.addService("tenants", "", "restrict_replay_from", "router", "fallback", "spare")
		v := &view{snap: mesh.NewSnapshot(mesh.POP{}, us.rows, nil)}
		command := failureCommand(v, failures.Failure{App: app, Reason: outcome.ByApp, Status: 500})
		if strings.Contains(command, "edgeproxy probe") != wantsProbe {
			t.Errorf("%s: %q", app, command)
		}
	}
}

func TestOnlyAChangeOfTheAppIsCited(t *testing.T) {
	us, _ := twoPOPs()
	us.addService("web", ":80", "send_to", "blue")
	us.addBackend("a", "blue")
	us.addBackend("b", "shop")
	us.failing = []failures.Failure{{App: "web", Since: 1e9}}
	for row, want := range map[[3]string]bool{ // table, key and former app
		{"services", "web"}: true, {"options", "services/web/routes"}: true, {"backend_pops", "a"}: true, {"backends", "b", "blue"}: true, {"client_rules", "all"}: true,
		{"services", "shop"}: false, {"options", "services/shop/routes"}: false, {"backends", "b"}: false, {"client_rules", "x", "shop"}: false, {"tokens", "web"}: false,
	} {
		r := history.Row{Table: row[0], Key: crdt.TextValue(row[1])}
		if row[2] != "" {
			r.Cells = []history.Cell{{Column: "app", Old: crdt.TextValue(row[2])}}
		}
		us.changes = []history.Change{{ID: "eu:7", At: 1e12, Rows: []history.Row{r}}}
		if text := us.list()[0].Text; strings.Contains(text, "eu:7") != want {
			t.Errorf("%v: %s", row, text)
		}
	}
}

func TestEffectAndCausesOfAnOutageKeepTheirIDsInOneGroup(t *testing.T) {
	us, _ := twoPOPs()
	us.addService("web", ":80", "send_to", "blue")
	us.addBackend("a", "blue")
	us.failing = []failures.Failure{{App: "web", Status: 429}}
	us.apps = map[string]monitor.App{"blue": {Down: []string{"a"}}, "db": {Down: []string{"b"}}, "mail": {Serving: 1, Down: []string{"c"}}}
	us.facts.RateLimits = []ratelimit.Finding{{App: "web"}}
	us.facts.Conflicts = map[string][]string{"web": {"routes"}}
	got := ""
	for _, w := range us.list() {
		got += w.Help + "=" + w.Group + " "
	}
	if got != "clients-fail=web backends-down=web backends-down=db backends-down= changes-conflict= limit-hits-visitors=web " {
		t.Error(got)
	}
}

func TestSilentPOPIsAnOutageIfItLeavesClientsBehind(t *testing.T) {
	for name, change := range map[string]func(*fakePOP){
		"crashed": func(*fakePOP) {},
		"idle":    func(p *fakePOP) { p.hadClients = false },
		"stopped": func(p *fakePOP) { p.third.State = steering.Stopping },
		"drained": func(p *fakePOP) { p.facts.Maintenance = []api.Warning{{Subject: "za"}} },
	} {
		us, _ := twoPOPs()
		us.third.Alive, us.third.Failed, us.hadClients = false, true, true
		change(us)
		if w := us.list()[0]; w.Help != "pop-does-not-answer" || (w.Severity == outage) != (name == "crashed") {
			t.Errorf("%s: %s is %s", name, w.Help, w.Severity)
		}
	}
}

func TestWarningHidesAnInventedHostAndDatesAnOldFailure(t *testing.T) {
	v := &view{now: time.Unix(1e9+60, 0), snap: &mesh.Snapshot{Services: []mesh.Service{{App: "web", HTTP: "http/1.1", SNI: []string{"*.test"}}}}}
	w := failureWarning(v, failures.Failure{App: "web", Failed: 9, Last: 1e9, Place: "prize.test", Where: "prize.test"}, nil)
	if !strings.Contains(w.PathlessText, "the last failure was at 2001-09-09 01:46:40") || strings.Contains(w.PathlessText+w.PathlessCommand, "prize") {
		t.Errorf("got %+v", w)
	}
}

func TestCertificateBelongsToAnAppOnlyIfNoOtherNeedsIt(t *testing.T) {
	snap := &mesh.Snapshot{Services: []mesh.Service{{App: "shop", SNI: []string{"a.test"}}, {App: "staging", SNI: []string{"b.test", "*.test"}}}}
	for names, want := range map[string]string{"b.test": "staging", "a.test b.test": "", "*.test": "", "": ""} {
		if got := onlyAppWith(strings.Fields(names), snap); got != want {
			t.Errorf("%q: %q", names, got)
		}
	}
}
