package storage

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestStandInForSQLite: the stand-in gives the same results as sqlite3.
func TestStandInForSQLite(t *testing.T) {
	needs.Declare(t, needs.Debian("sqlite3"))
	self, err := harness.SQLiteStandIn()
	if err != nil {
		t.Fatal(err)
	}
	for _, tool := range [][]string{harness.SQLite3, self} {
		db := filepath.Join(t.TempDir(), "a.db")
		create := exec.Command(tool[0], append(tool[1:], "-bail", "-cmd", harness.BusyTimeout, db)...)
		create.Stdin = strings.NewReader(harness.RepoFile(t, "sql/create_routing_db.sql") + harness.RepoFile(t, "sql/example_data.sql"))
		if out, err := create.CombinedOutput(); err != nil || len(out) != 0 {
			t.Errorf("%s: script: %q, %v", tool, out, err)
		}
		query := exec.Command(tool[0], append(tool[1:], db, "UPDATE backends SET app=NULL WHERE id='us-node-1'; SELECT id, app, port FROM backends ORDER BY id")...)
		const want = "eu-node-1|myapp|8080\nsa-node-1|myapp|8080\nus-node-1||8080\n"
		if out, err := query.CombinedOutput(); err != nil || string(out) != want {
			t.Errorf("%s: query: %q, %v, want %q", tool, out, err, want)
		}
		if out, err := exec.Command(tool[0], append(tool[1:], db, "SELECT * FROM nothing")...).CombinedOutput(); err == nil {
			t.Errorf("%s: a wrong statement went well: %q", tool, out)
		}
	}
}
