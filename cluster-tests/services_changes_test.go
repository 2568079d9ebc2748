package clustertests

import (
	"fmt"
	"testing"
)

// TestServiceChangesAtOnce: when the API has answered, the POP listens as the change says. A script
// can connect in its next line.
func TestServiceChangesAtOnce(t *testing.T) {
	t.Parallel()
	eachRelay(t, func(t *testing.T, relay string) {
		p := startPOP(t, []row{startBackend(t, "a", "sa").row().withApp("svc")}, relay, noHealthChecks)
		addr := freeAddress(t)
		latest := "" // ID of the latest change in the history
		change := func(method, path, body string, wantServed bool) {
			t.Helper()
			if err := p.change(method, path, body); err != nil {
				t.Fatal(err)
			}
			if err := clientsOf(addr).checkBackend("", "a"); (err == nil) != wantServed {
				t.Fatalf("after %s %s: a client at %s got error %v, want it served: %v", method, path, addr, err, wantServed)
			}
			// Writes to a row in quick succession would be one change in the history, or none.
			before := latest
			eventually(t, waitTimeout, func() error {
				if latest = p.latestChange(t).Change; latest == before {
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
