package storage

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestMoveASite runs the commands of the guide's section. The site must outlast the later join of the old machine.
func TestMoveASite(t *testing.T) {
	needs.Declare(t, needs.Time, needs.Landing)
	oldMesh, newMesh := harness.NewMesh(t, 1, "EDGEPROXY_NODE_ID=eu"), harness.NewMesh(t, 1, "EDGEPROXY_NODE_ID=us")
	pops := map[string]*harness.POP{"eu": oldMesh.POPs[0], "us": newMesh.POPs[0]}
	eu, us := pops["eu"], pops["us"]
	eu.MustRun(t, "service", "add", "example-com", "--http", "--mode", "tcp")
	eu.MustRun(t, "route", "set", "example-com", "/admin", "--allow", "10.0.0.0/8")
	eu.MustRun(t, "backend", "add", "example-com-eu", "--app", "example-com", "--addr", "127.0.0.1:3000", "--pop", "eu")

	_, section, _ := strings.Cut(harness.RepoFile(t, "docs/guides/backup.md"), "\n## Move a site to a new machine\n")
	ran, backup := 0, filepath.Join(t.TempDir(), "move.db")
	for line := range strings.Lines(section) {
		command, pop, isStep := strings.Cut(strings.TrimSpace(line), "# at ")
		if isStep {
			command = strings.NewReplacer("sudo edgeproxy", "", "move.db", backup).Replace(command)
			pops[pop].MustRun(t, strings.Fields(command)...)
			ran++
		}
	}
	if ran == 0 {
		t.Fatal("the guide has no commands")
	}
	harness.WaitForResult(t, "SELECT count(*) FROM services", "0", eu)

	eu.Stop(t)
	if err := os.Remove(eu.DB + ".keys"); err != nil {
		t.Fatal(err)
	}
	eu.SetEnv("EDGEPROXY_CLUSTER_KEY", newMesh.Key)
	eu.SetEnv("EDGEPROXY_JOIN", newMesh.SeedAddr())
	eu.Start(t)
	harness.WaitForMesh(t, eu, us)
	harness.CheckReplication(t, "joined", eu, us)
	harness.WaitForResult(t, "SELECT id, pop FROM backends JOIN backend_pops USING (id)", "example-com-eu|us", eu, us)
	harness.WaitForResult(t, "SELECT value FROM services JOIN options ON id = 'services/' || app || '/restrict_routes'", "/admin allow=10.0.0.0/8", eu, us)
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, eu, us)
	for name, p := range pops {
		if notes := p.SQL(t, "SELECT note FROM crdt_conflicts"); notes != "" {
			t.Errorf("%s warns: %s", name, notes)
		}
	}
}
