package replication

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// TestMeshWithTheLastRelease: a POP of the last release and one of today form a mesh. Each has
// the other's rows, checks and connection counts, and either can change the cluster
// key. Another old POP joins through the new one. The new one can go back to the
// released program, and the old one is upgraded while its connections stay open.
func TestMeshWithTheLastRelease(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.PlanMesh(t, 2, "EDGEPROXY_HEALTH_CHECK=tcp interval=1s", "EDGEPROXY_REGION=sa", harness.LongConnectTimeout) // one region, so that both check
	old, today := m.POPs[0], m.POPs[1]
	old.Program = harness.BuildLastRelease(t)
	m.Start(t)

	old.SQL(t, harness.InsertSQL(harness.StartBackend(t, "kept", "sa").Row()))
	for _, p := range m.POPs {
		harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckVerdicts("kept", true, 2) })
	}
	open, _ := old.HoldConnections(t, 3)
	harness.Eventually(t, harness.WaitTimeout, func() error { return today.CheckConnections("kept", 3) })
	more, _ := today.HoldConnections(t, 4)
	harness.Eventually(t, harness.WaitTimeout, func() error { return old.CheckConnections("kept", 7) })
	harness.CloseAll(more)

	stops := harness.NewStoppableBackend(t)
	today.SQL(t, harness.InsertSQL(harness.BackendRow("stops", "sa", stops.Addr))+"UPDATE backends SET weight = 5 WHERE id = 'kept'")
	harness.WaitForResult(t, "SELECT id, weight FROM backends ORDER BY id", "kept|5\nstops|1", m.POPs...)
	for _, p := range m.POPs {
		harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckVerdicts("stops", true, 2) })
	}
	stops.Stop()
	for _, p := range m.POPs {
		harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckVerdicts("stops", false, 2) })
	}

	m.RotateKey(t, old)
	m.RotateKey(t, today)
	third := m.Add(t)
	third.Program = old.Program
	third.SetEnv("EDGEPROXY_JOIN", today.Setting("EDGEPROXY_GOSSIP_ADDR"))
	third.Start(t)
	harness.WaitForMesh(t, m.POPs...)
	harness.CheckReplication(t, "mixed", m.POPs...)

	today.Stop(t)
	today.Program = old.Program
	today.Start(t)
	harness.WaitForMesh(t, m.POPs...)
	harness.CheckReplication(t, "back", m.POPs...)
	harness.WaitForResult(t, "SELECT healthy FROM mesh_backends WHERE id IN ('kept', 'stops') ORDER BY id", "1\n0", today)

	harness.RemoveAll(t, old.Program)
	if err := os.Symlink(harness.Binary, old.Program); err != nil {
		t.Fatal(err)
	}
	old.Upgrade(t)
	for _, v := range open {
		v.CheckAlive(t)
	}
	harness.WaitForMesh(t, m.POPs...)
	harness.CheckReplication(t, "upgraded", m.POPs...)
	harness.WaitForResult(t, "SELECT state FROM mesh_backends WHERE id IN ('kept', 'stops') ORDER BY id", "up\ndown", old)
}

// TestUnsetSoftLimitBesideTheLastRelease: both versions take a NULL for the default, and apply each other's export without a difference.
func TestUnsetSoftLimitBesideTheLastRelease(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.PlanMesh(t, 2, harness.NoHealthChecks)
	old, today := m.POPs[0], m.POPs[1]
	old.Program = harness.BuildLastRelease(t)
	m.Start(t)
	harness.MustRunAt(t, today, "backend add web-1 --app web --region eu --addr %s --soft 7", harness.RefusingAddr(t))
	today.MustRun(t, "backend", "set", "web-1", "--soft", "")
	harness.WaitForResult(t, "SELECT soft_limit IS NULL FROM backends", "1", m.POPs...)

	for _, exporter := range m.POPs {
		if got := exporter.Backends(t)["web-1"].SoftLimit; got != 100 {
			t.Errorf("%s has the soft limit %d, want 100", exporter.Node, got)
		}
		file := filepath.Join(t.TempDir(), "mesh.yaml")
		harness.Overwrite(t, file, []byte(exporter.MustRun(t, "export")))
		for _, p := range m.POPs {
			p.MustRun(t, "apply", file, "--prune", "--dry-run") // it fails if there is a difference
		}
	}
}

// TestExactlyTheOptionsThatTheLastReleaseLacksAreNew names each mark IsNew that is missing, or no longer needed.
func TestExactlyTheOptionsThatTheLastReleaseLacksAreNew(t *testing.T) {
	needs.Declare(t, needs.Landing, needs.Time)
	old := harness.NewPOP(t)
	old.Program = harness.BuildLastRelease(t)
	for table, command := range map[string]string{"services": "service", "backends": "backend"} {
		help := old.MustRun(t, command, "set", "--help=all")
		for _, option := range mesh.Tables.Get(table).Options {
			isKnown := regexp.MustCompile(`(?m)^ +--` + option.Flag + `[ \[]`).MatchString(help)
			if option.Flag != "" && option.IsNew == isKnown {
				t.Errorf("--%s of %s: IsNew is %t, want %t", option.Flag, table, option.IsNew, !isKnown)
			}
		}
	}
}
