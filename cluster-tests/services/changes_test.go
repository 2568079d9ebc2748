package services

import (
	"fmt"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestServiceChangesAtOnce: when the API has answered, the POP listens as the change says. A script
// can connect in its next line.
func TestServiceChangesAtOnce(t *testing.T) {
	needs.Declare(t, needs.Time)
	harness.EachRelay(t, func(t *testing.T, relay string) {
		p := harness.StartPOP(t, []harness.Row{harness.StartBackend(t, "a", "sa").Row().WithApp("svc")}, relay, harness.NoHealthChecks)
		addr := harness.FreeAddress(t)
		latest := "" // ID of the latest change in the history
		change := func(method, path, body string, wantServed bool) {
			t.Helper()
			if err := p.Change(method, path, body); err != nil {
				t.Fatal(err)
			}
			if err := harness.ClientsOf(addr).CheckBackend("", "a"); (err == nil) != wantServed {
				t.Fatalf("after %s %s: a client at %s got error %v, want it served: %v", method, path, addr, err, wantServed)
			}
			// Writes to a row in quick succession would be one change in the history, or none.
			before := latest
			harness.Eventually(t, harness.WaitTimeout, func() error {
				if latest = p.LatestChange(t).Change; latest == before {
					return fmt.Errorf("%s %s is not in the history", method, path)
				}
				return nil
			})
		}
		for range 2 {
			change("PATCH", "services/svc", fmt.Sprintf(`{"listen":%q}`, addr), true)
			change("DELETE", "services/svc", "", false)
			change("POST", "undo", fmt.Sprintf(`{"changes":[%q],"write":true}`, latest), true)
			change("PATCH", "services/svc", `{"listen":""}`, false)
		}
	})
}
