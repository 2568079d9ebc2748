package warnings

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/history"
	"github.com/edgeproxy/edgeproxy/health/monitor"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/status/failures"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

func TestUndoIsLeftOutIfAnotherOfTheOutageContainsIt(t *testing.T) {
	for loss, wantsBoth := range map[[2]string]bool{ // app and changes
		{"web", "us:4 eu:2"}: false, {"web", "us:4"}: true, {"web", "us:40 eu:2"}: true, {"db", "us:4 eu:2"}: true,
	} {
		us, _ := twoPOPs()
		us.changes = []history.Change{{ID: "us:4", At: 1e12, Complete: true, Rows: []history.Row{{Table: "services", Key: crdt.TextValue("web")}}}}
		us.failing = []failures.Failure{{App: "web", Since: 1e9, Place: "/cart", Where: "/cart"}}
		undo := "edgeproxy undo " + loss[1]
		us.facts.Losses = []api.AppWarning{{App: loss[0], Lost: 1, Text: "lost", Command: undo}}
		all := us.list()
		if len(all) != 2 || all[1].Command != undo {
			t.Fatalf("%v: got %+v", loss, all)
		}
		for _, command := range []string{all[0].Command, all[0].PathlessCommand} {
			if !strings.Contains(command, "edgeproxy probe") || strings.Contains(command, "undo us:4") != wantsBoth {
				t.Errorf("%v: got %q", loss, command)
			}
		}
	}
}

func TestBackendThatWentDownCitesItsLastChange(t *testing.T) {
	downAt := time.Now().UTC().Truncate(time.Second)
	change := func(id, backend string, second int64, existed bool) history.Change {
		rows := []history.Row{{Table: "backends", Key: crdt.TextValue(backend), Existed: existed}}
		return history.Change{ID: id, At: downAt.UnixMilli() + second*1e3, Rows: rows, Complete: true}
	}
	changeOf := func(id, column string, second int64) history.Change {
		c := change(id, "a", second, true)
		c.Rows[0].Cells = []history.Cell{{Column: column, New: crdt.IntValue(81)}}
		return c
	}
	cited := "web: 1 of 2 backends cannot serve: a (down); a went down at " + downAt.Format(time.DateTime) + " UTC, 3s after the change eu:2"
	for name, changes := range map[string][]history.Change{
		"shortly before": {change("eu:3", "b", -1, true), change("eu:2", "a", -3, true)},
		"long before":    {change("eu:2", "a", -600, true)},
		"changed since":  {change("eu:3", "a", 9, true), change("eu:2", "a", -3, true)},
		"added":          {change("eu:2", "a", -3, false)},
		"harmless":       {changeOf("eu:2", "weight", -3)},
		"then harmless":  {changeOf("eu:3", "soft_limit", -1), changeOf("eu:2", "port", -3)},
	} {
		us, _ := twoPOPs()
		us.addBackend("a", "web")
		us.addBackend("b", "web")
		us.changes = changes
		us.apps = map[string]monitor.App{"web": {Serving: 1, Down: []string{"a (down)"}, Since: downAt, First: "a"}}
		text, command := "web: 1 of 2 backends cannot serve: a (down)", "edgeproxy backend list"
		if name == "shortly before" || name == "then harmless" {
			text, command = cited, command+"\nedgeproxy undo eu:2"
		}
		if w := us.list()[0]; w.Text != text || w.Command != command {
			t.Errorf("%s: got %+v", name, w)
		}
	}
}

func TestUndoOfASwitchRepairsOrIsNotOffered(t *testing.T) {
	change := func(id string, second int64, rows ...history.Row) history.Change {
		return history.Change{ID: id, At: 1e12 + second*1e3, Rows: rows, Complete: true}
	}
	ofBackend := func(id string, existed bool) history.Row {
		return history.Row{Table: "backends", Key: crdt.TextValue(id), Existed: existed, Exists: true}
	}
	toNext := change("us:5", -9, history.Row{Table: "options", Key: crdt.TextValue("services/shop/send_to"),
		Cells: []history.Cell{{Column: "value", New: crdt.TextValue("next")}}})
	drain := change("us:6", 5, ofBackend("shop-1", true))
	removal := change("us:6", 5, history.Row{Table: "backends", Key: crdt.TextValue("shop-1"), Existed: true,
		Cells: []history.Cell{{Column: "app", Old: crdt.TextValue("shop")}}})
	disable := func(p *fakePOP) { p.rows.Backends[0][mesh.Tables.Get("backends").Index("healthy")] = int64(0) }
	setDraining := func(p *fakePOP) {
		p.rows.Options = [][]any{row("backend_options", "id", "shop-1", "draining", int64(1))}
	}
	crash := func(reason outcome.Outcome) func(*fakePOP) {
		return func(p *fakePOP) {
			p.failing[0].Reason, p.apps = reason.String(), map[string]monitor.App{"next": {Down: []string{"next-1"}, DownBehind: []string{""}}}
		}
	}
	tuning := []history.Change{change("us:5", -9, history.Row{Table: "services", Key: crdt.TextValue("shop")})}
	for name, c := range map[string]struct {
		changes     []history.Change
		setUp       func(*fakePOP)
		undo        string
		isForgotten bool // the text names no change
		isExplained bool // by a silent POP, so that no command names the change
	}{
		"a switch":                  {changes: []history.Change{toNext}, undo: "us:5"},
		"then a drain":              {changes: []history.Change{drain, toNext}, undo: "us:6 us:5"},
		"a drain before it fails":   {changes: []history.Change{change("us:6", -8, ofBackend("shop-1", true)), toNext}, undo: "us:6 us:5"},
		"then a new former backend": {changes: []history.Change{change("us:6", 5, ofBackend("shop-1", false)), toNext}, undo: "us:5"},
		"then another backend":      {changes: []history.Change{change("us:6", 5, ofBackend("next-1", true)), toNext}, undo: "us:5"},
		"then too many changes":     {changes: append(slices.Repeat([]history.Change{drain}, 5), toNext)},
		"the dry run warns":         {changes: []history.Change{toNext}, setUp: func(p *fakePOP) { p.undoWarns = true }},
		"the former app is down": {changes: []history.Change{drain, toNext},
			setUp: func(p *fakePOP) { p.verdicts = []route.HealthStatus{{Backend: "shop-1", Down: true}} }},
		"its backend is removed":     {changes: []history.Change{removal, toNext}, setUp: func(p *fakePOP) { p.rows.Backends = p.rows.Backends[1:] }},
		"its backend is disabled":    {changes: []history.Change{drain, toNext}, setUp: disable},
		"its backend is drained":     {changes: []history.Change{drain, toNext}, setUp: setDraining, undo: "us:6 us:5"},
		"its backend is not checked": {changes: []history.Change{toNext}, setUp: func(p *fakePOP) { p.unchecked = "shop-1" }},
		"a limit fills the backends": {changes: tuning, undo: "us:5",
			setUp: func(p *fakePOP) { p.failing[0].Reason, p.failing[0].Detail = outcome.NoBackend.String(), "full" }},
		"a POP has died meanwhile": {changes: []history.Change{toNext}, isExplained: true, setUp: func(p *fakePOP) {
			p.third.Alive, p.third.Failed, p.lastHeard, p.rows.Pops = false, true, time.Unix(1e9, 0), [][]any{{"next-1", "za"}}
		}},
		"the new app crashes":        {changes: []history.Change{toNext}, setUp: crash(outcome.NoBackend), undo: "us:5"},
		"a crash after other change": {changes: tuning, setUp: crash(outcome.ConnectFailed), isForgotten: true},
		"clients wait after a crash": {changes: tuning, setUp: crash(outcome.Stuck), isForgotten: true},
	} {
		us, _ := twoPOPs()
		us.addService("shop", ":80", "send_to", "next")
		us.addBackend("shop-1", "shop")
		us.addBackend("next-1", "next")
		us.changes, us.failing = c.changes, []failures.Failure{{App: "shop", Reason: outcome.ServerError.String(), Since: 1e9}}
		if c.setUp != nil {
			c.setUp(us)
		}
		w := us.list()[0]
		if _, undo, _ := strings.Cut(w.Command, "edgeproxy undo "); undo != c.undo || strings.Contains(w.Text, "us:5") == c.isForgotten {
			t.Errorf("%s: got %+v", name, w)
		}
		if isWithheld := c.undo == "" && !c.isForgotten && !c.isExplained; strings.Contains(w.Command, "edgeproxy history us:5") != isWithheld {
			t.Errorf("%s: the commands are %q", name, w.Command)
		}
	}
}

func TestUndoIsTriedAgainOnlyAfterAChangeOrAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		us, _ := twoPOPs()
		us.changes = []history.Change{{ID: "us:4", At: 1e12, Complete: true, Rows: []history.Row{{Table: "services", Key: crdt.TextValue("web")}}}}
		us.failing = []failures.Failure{{App: "web", Since: 1e9}}
		expect := func(when string, dryRuns int) {
			us.list() // each makes a new snapshot
			us.list()
			if len(us.tried) != dryRuns {
				t.Errorf("%s: the dry runs are %q", when, us.tried)
			}
		}
		expect("at first", 1)
		us.changes = slices.Insert(us.changes, 0, history.Change{ID: "us:5", At: 2e12})
		expect("after a change", 2)
		time.Sleep(maxDryRunAge + time.Second)
		expect("after a minute", 3)
	})
}
