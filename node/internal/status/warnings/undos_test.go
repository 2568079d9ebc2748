package warnings

import (
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/history"
	"github.com/edgeproxy/edgeproxy/health/monitor"
	"github.com/edgeproxy/edgeproxy/node/internal/status/failures"
)

func TestUndoIsLeftOutIfAnotherOfTheOutageContainsIt(t *testing.T) {
	for loss, wantsBoth := range map[[2]string]bool{ // app and changes
		{"web", "us:4 eu:2"}: false, {"web", "us:4"}: true, {"web", "us:40 eu:2"}: true, {"db", "us:4 eu:2"}: true,
	} {
		us, _ := twoPOPs()
		us.changes = []history.Change{{ID: "us:4", At: 1e12, Complete: true, Rows: []history.Row{{Table: "services", Key: crdt.TextValue("web")}}}}
		us.failing = []failures.Failure{{App: "web", Since: 1e9, Place: "/cart", Where: "/cart"}}
		undo := "edgeproxy undo " + loss[1]
		us.facts.Losses = []api.AppWarning{{App: loss[0], Text: "lost", Command: undo}}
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
