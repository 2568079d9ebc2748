package wake_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/wake"
)

// rowsAt returns backends with this state whose agents have last used the POP eu. The first is model-0.
func rowsAt(failing string, count int) mesh.Backends {
	var rows []mesh.Backend
	for i := range count {
		rows = append(rows, mesh.Backend{ID: fmt.Sprint("model-", i), Healthy: true, Registration: &mesh.Registration{POP: "eu", Failing: failing, Heartbeat: start}})
	}
	return mesh.NewBackends(rows...)
}

func TestStateAtAnotherPOP(t *testing.T) {
	later, both := start.Add(second), map[string]bool{"eu": true, "ap": true}
	for name, c := range map[string]struct {
		peers wake.Peers
		want  string
	}{
		"a POP that reports nothing confirms the row": {wake.Peers{Heard: both}, mesh.Asleep},
		"a newer state overrides it":                  {wake.Peers{Heard: both, States: []wake.State{{POP: "eu", Since: later, HasAgent: true}}}, ""},
		"an older one does not":                       {wake.Peers{Heard: both, States: []wake.State{{POP: "ap", Since: start.Add(-second)}}}, mesh.Asleep},
		"nor does one from a wrong clock":             {wake.Peers{Heard: both, States: []wake.State{{POP: "ap", Since: start.Add(time.Hour)}}}, mesh.Asleep},
		"an older POP may have the agent":             {wake.Peers{Heard: both, HasOlder: true, States: []wake.State{{POP: "eu"}}}, mesh.Asleep},
		"the row's POP is not heard":                  {wake.Peers{}, mesh.NoAgent},
		"it has lost the agent":                       {wake.Peers{Heard: both, States: []wake.State{{POP: "eu"}}}, mesh.NoAgent},
		"the agent has moved":                         {wake.Peers{Heard: both, States: []wake.State{{POP: "eu"}, {POP: "ap", HasAgent: true}}}, mesh.Asleep},
		"only a former POP has lost it":               {wake.Peers{Heard: both, States: []wake.State{{POP: "ap"}}}, mesh.Asleep},
	} {
		for i, s := range c.peers.States {
			parsed, isValid := wake.ParseState(s.POP, "model-0", s.Text())
			if !isValid {
				t.Fatalf("%s: cannot parse %q", name, s.Text())
			}
			c.peers.States[i] = parsed
		}
		rows, board := rowsAt(mesh.Asleep, 1), wake.NewBoard("us")
		stateAt := func(now time.Time) string {
			return rows.WithOverrides(board.Overrides(rows, c.peers, now, now)).Get("model-0").Registration.Failing
		}
		if first, last := stateAt(start), stateAt(start.Add(6*second)); first == mesh.NoAgent || last != c.want {
			t.Errorf("%s: the state is %q at first and then %q, want %q in the end", name, first, last, c.want)
		}
	}
}

func TestReportHasOnlyWhatRowsMayLack(t *testing.T) {
	rows, board, now := rowsAt(mesh.Asleep, 200), wake.NewBoard("eu"), start
	expect := func(when string, peers wake.Peers, want int) {
		t.Helper()
		now = now.Add(4 * second)
		board.Overrides(rows, peers, now, now)
		if got := board.Report(rows, peers, now); len(got) != want {
			t.Fatalf("%s: %d states, want %d", when, len(got), want)
		}
	}
	for b := range rows.All() {
		board.OpenQuestion(b.ID)
		board.Heartbeat(b, mesh.Asleep, now.Add(second), now)
	}
	expect("at rest", wake.Peers{}, 0)
	expect("for a POP that lacks rows", wake.Peers{LacksRows: true}, 200)

	board.Heartbeat(rows.Get("model-0"), "", now, now)
	expect("with a state that it cannot write", wake.Peers{}, 200)
	written := rows.Get("model-0").WithFailing("")
	written.Registration.Heartbeat = now
	rows = rows.With(map[string]*mesh.Backend{"model-0": written})
	expect("just after the change", wake.Peers{}, 1)
	expect("later", wake.Peers{}, 0)

	board.CloseQuestion("model-1", 0, now)
	expect("without an agent", wake.Peers{}, 1)
}
