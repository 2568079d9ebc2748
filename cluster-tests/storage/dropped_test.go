package storage

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestDroppedTable: DROP TABLE on one POP deletes nothing on the other POPs.
// When the table is made again, by hand, by a restart or by edgeproxy itself,
// its rows come back. Rows deleted by DELETE stay deleted.
func TestDroppedTable(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 2, harness.NoHealthChecks)
	here, there := m.POPs[0], m.POPs[1]
	var rows []harness.Row
	for i := range 20 {
		rows = append(rows, harness.StartBackend(t, fmt.Sprintf("sa-%d", i), "sa").Row())
	}
	here.SQL(t, harness.InsertSQL(rows...)+harness.InsertServiceSQL("web", map[string]string{"soft_limit": "7"}))
	here.SQL(t, "DELETE FROM backends WHERE id = 'sa-19'")
	const counts, all = "SELECT (SELECT count(*) FROM backends), (SELECT count(*) FROM services)", "19|1"
	harness.WaitForResult(t, counts, all, there)
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	schema := harness.RepoFile(t, "sql/create_routing_db.sql")
	for what, drop := range map[string]func(){
		"made by hand": func() {
			here.SQL(t, "DROP TABLE backends")
			harness.Eventually(t, harness.WaitTimeout, func() error { return here.CheckNotReady("no table backends") })
			harness.RunScript(t, here.DB, schema)
		},
		"made by a restart": func() {
			here.SQL(t, "DROP TABLE backends")
			here.Signal(t, syscall.SIGTERM)
			here.Wait(t, harness.WaitTimeout) // the exit code is 1 if the POP has noticed
			here.Start(t)
		},
		"made in the same breath": func() {
			here.SQL(t, "BEGIN; DROP TABLE backends;"+schema+";COMMIT")
		},
		"the services'": func() {
			here.SQL(t, "DROP TABLE services")
		},
	} {
		t.Log(what)
		drop()
		harness.Eventually(t, harness.WaitTimeout, here.CheckReady)
		harness.WaitForResult(t, counts, all, here)
		for end := time.Now().Add(time.Second); time.Now().Before(end); <-time.After(200 * time.Millisecond) {
			if err := there.CheckQuery(t, counts, all); err != nil {
				t.Fatalf("on the other POP: %v", err)
			}
		}
		harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	}
}
