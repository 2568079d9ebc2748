package node

import (
	"fmt"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/history"
)

// TestApplyNamesItsChange: each of several files in a row gets the ID of its own change, also while the clock goes back.
func TestApplyNamesItsChange(t *testing.T) {
	simulate(t, nearby, []string{public}, func(t *testing.T, m *virtualMesh) {
		p, ctx := m.pops[0], history.WithAuthor(t.Context(), history.Author{Name: "deploy", Via: history.ViaAPI})
		for i, step := range []time.Duration{0, 0, -time.Millisecond, -time.Millisecond} {
			m.stepPerReading.Store(int64(step))
			app := fmt.Sprint("app-", i)
			applied, err := p.Apply(ctx, []byte("services: {"+app+": {hard_limit: 5}}"), api.ApplyOptions{})
			m.must(err)
			changes, err := p.Changes(ctx, api.ChangeQuery{Table: "services", ID: app})
			m.must(err)
			if len(changes) != 1 || changes[0].Change != applied.Change {
				t.Errorf("%s: apply names the change %q, and the history has %+v", app, applied.Change, changes)
			}
		}
	})
}
