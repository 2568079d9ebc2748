package warnings

import (
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/history"
	"github.com/edgeproxy/edgeproxy/node/internal/status/failures"
)

func TestUndoIsLeftOutIfAnotherOfTheOutageContainsIt(t *testing.T) {
	for loss, wantsBoth := range map[[2]string]bool{ // app and changes
		{"web", "us:4 eu:2"}: false, {"web", "us:4"}: false, {"web", "us:40 eu:2"}: true, {"db", "us:4 eu:2"}: true,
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
