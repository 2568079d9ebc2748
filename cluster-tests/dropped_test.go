package clustertests

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// TestDroppedTable: DROP TABLE on one POP deletes nothing on the other POPs.
// When the table is made again, by hand, by a restart or by edgeproxy itself,
// its rows come back. Rows deleted by DELETE stay deleted.
func TestDroppedTable(t *testing.T) {
	harness.SkipUnlessEnabled(t, "long") // half a minute or more
	t.Parallel()
	m := harness.NewMesh(t, 2, harness.NoHealthChecks)
	here, there := m.POPs[0], m.POPs[1]
	var rows []harness.Row
	for i := range 20 {
		rows = append(rows, harness.StartBackend(t, fmt.Sprintf("sa-%d", i), "sa").Row())
	}
	here.SQL(t, harness.InsertSQL(rows...)+harness.InsertServiceSQL("web", map[string]string{"soft_limit": "7"}))
	here.SQL(t, "DELETE FROM backends WHERE id = 'sa-19'")
	const all = "19 1"
	has := func(p *harness.POP) string {
		n, err := p.Query("SELECT (SELECT count(*) FROM backends) || ' ' || (SELECT count(*) FROM services)")
		if err != nil {
			return err.Error()
		}
		return strings.TrimSpace(n)
	}
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	if got := has(there); got != all {
		t.Fatalf("there are %s rows, want %s", got, all)
	}
	schema, err := os.ReadFile(filepath.Join(harness.RepoRoot, "sql/create_routing_db.sql"))
	if err != nil {
		t.Fatal(err)
	}
	for what, drop := range map[string]func(){
		"made by hand": func() {
			here.SQL(t, "DROP TABLE backends")
			harness.Eventually(t, harness.WaitTimeout, func() error { return here.CheckNotReady("no table backends") })
			harness.RunScript(t, here.DB, string(schema))
		},
		"made by a restart": func() {
			here.SQL(t, "DROP TABLE backends")
			here.Signal(t, syscall.SIGTERM)
			here.Wait(t, harness.WaitTimeout) // the exit code is 1 if the POP has noticed
			here.Start(t)
		},
		"made in the same breath": func() {
			here.SQL(t, "BEGIN; DROP TABLE backends;"+string(schema)+";COMMIT")
		},
		"the services'": func() {
			here.SQL(t, "DROP TABLE services")
		},
	} {
		drop()
		harness.Eventually(t, harness.WaitTimeout, here.CheckReady)
		harness.Eventually(t, harness.WaitTimeout, func() error {
			if got := has(here); got != all {
				return fmt.Errorf("%s: there are %s rows, want %s", what, got, all)
			}
			return nil
		})
		for end := time.Now().Add(time.Second); time.Now().Before(end); <-time.After(50 * time.Millisecond) {
			if got := has(there); got != all {
				t.Fatalf("%s: on the other POP are %s rows, want %s", what, got, all)
			}
		}
		harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	}
}
