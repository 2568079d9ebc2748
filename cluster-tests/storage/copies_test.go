package storage

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestOldCopyRestored: an old copy of a POP's database is put back with cp while the
// daemon is down. No change that the mesh knows is undone.
func TestOldCopyRestored(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 3)
	a, p := m.POPs[0], m.POPs[1]
	m.AddRows(t, p, "shared", "goes")
	old := filepath.Join(p.Dir, "old.db")
	p.SQL(t, "VACUUM INTO '"+old+"'")

	a.SQL(t, "UPDATE backends SET weight=9 WHERE id='shared'; DELETE FROM backends WHERE id='goes'")
	p.SQL(t, harness.InsertSQL(harness.BackendRow("since", "sa", harness.RefusingAddr(t)))) // the old copy will lack it
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	harness.StopAll(t, p)
	harness.RemoveAll(t, p.DB, p.DB+"-wal", p.DB+"-shm")
	copyOver(t, old, p.DB)
	p.SQL(t, harness.InsertSQL(harness.BackendRow("on-the-copy", "sa", harness.RefusingAddr(t)))) // edited before it is started
	p.Start(t)
	harness.WaitForMesh(t, m.POPs...)
	harness.WaitForResult(t, "SELECT id, weight FROM backends ORDER BY id", "on-the-copy|1\nshared|9\nsince|1", m.POPs...)
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	harness.CheckReplication(t, "down", m.POPs...)
}

// TestBackupAndRestore: a backup restored while the daemon runs undoes no later change,
// except with --as-written.
func TestBackupAndRestore(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 3)
	a, p := m.POPs[0], m.POPs[1]
	m.AddRows(t, p, "shared", "goes")
	backup := filepath.Join(p.Dir, "backup.db")
	p.MustRun(t, "backup", backup)
	harness.ExpectLines(t, "the backup", harness.RunSQL(t, backup, "SELECT id FROM backends"), "goes", "shared")
	if code, _, errs := p.Run(t, "backup", backup); code == 0 || !strings.Contains(errs, "exists") {
		t.Errorf("backup over a file: %d %q", code, errs)
	}

	a.SQL(t, "UPDATE backends SET weight=9 WHERE id='shared'; DELETE FROM backends WHERE id='goes'; "+harness.InsertSQL(harness.BackendRow("since", "sa", harness.RefusingAddr(t))))
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	p.MustRun(t, "restore", backup)
	harness.WaitForResult(t, "SELECT id, weight FROM backends ORDER BY id", "shared|9\nsince|1", m.POPs...)
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	harness.CheckReplication(t, "restored", m.POPs...)
	harness.Eventually(t, harness.WaitTimeout, p.CheckReady)

	p.SQL(t, "DELETE FROM backends WHERE id LIKE 'restored-%'")
	harness.WaitForResult(t, "SELECT id FROM backends ORDER BY id", "shared\nsince", m.POPs...)
	p.MustRun(t, "restore", "--as-written", backup)
	harness.WaitForResult(t, "SELECT id, weight FROM backends ORDER BY id", "goes|1\nshared|1\nsince|1", m.POPs...)
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	harness.CheckReplication(t, "again", m.POPs...)
}

// TestFileOfAnother: a new POP can start with a copy of another POP's routing.db.
func TestFileOfAnother(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 2)
	m.AddRows(t, m.POPs[0], "shared", "goes")
	p := m.Add(t)
	m.POPs[1].SQL(t, "VACUUM INTO '"+p.DB+"'")
	m.POPs[0].SQL(t, "UPDATE backends SET weight=9 WHERE id='shared'; DELETE FROM backends WHERE id='goes'")
	p.Start(t)
	harness.WaitForMesh(t, m.POPs...)
	harness.WaitForResult(t, "SELECT id, weight FROM backends ORDER BY id", "shared|9", m.POPs...)
	harness.CheckReplication(t, "copied", m.POPs...)
}

// TestClonedDisk: all files of a POP, with its name and key, are copied to a second
// machine, and both run. The clone takes another name, because the name was generated. It
// may end first and must be started again, as a supervisor does.
func TestClonedDisk(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 2)
	a, b := m.POPs[0], m.POPs[1]
	m.AddRows(t, a, "shared")
	harness.CheckReplication(t, "before", m.POPs...)
	harness.StopAll(t, b) // so that its files are complete
	clone := m.Add(t)
	if out, err := exec.Command("cp", "-a", b.Dir+"/.", clone.Dir).CombinedOutput(); err != nil {
		t.Fatalf("cp: %v: %s", err, out)
	}
	b.Start(t)
	name := b.Node
	b.SQL(t, "UPDATE backends SET weight=9")

	clone.Launch(t)
	starts := 1
	renamed := func() error {
		select {
		case <-clone.Ended:
			if starts++; starts > 3 || clone.Log.CheckLine("edgeproxy: ", name) != nil {
				t.Fatalf("it ended %d times, the last with %s", starts-1, clone.Cmd.ProcessState)
			}
			clone.Launch(t)
		default:
		}
		if err := clone.FindAddresses(); err != nil {
			return err
		}
		if clone.Node == name {
			return fmt.Errorf("the clone is still called %s", name)
		}
		return harness.CheckMesh(m.POPs...)
	}
	if err := harness.WaitFor(harness.WaitTimeout, renamed); err != nil {
		t.Fatalf("%v%s", err, harness.States(m.POPs...))
	}
	t.Logf("the clone of %s is %s after %d starts", name, clone.Node, starts)
	if err := b.FindAddresses(); err != nil || b.Node != name {
		t.Errorf("the one that was cloned is called %s now: %v", b.Node, err)
	}
	harness.WaitForResult(t, "SELECT DISTINCT weight FROM backends", "9", m.POPs...)
	harness.CheckReplication(t, "after", m.POPs...)
}

// TestRestoredIntoNewMesh: all machines are lost. New ones with the same names restore a
// backup, although it has the keys of the old ones. Then one POP loses its files: the mesh
// refuses it, and it is not ready until its name is forgotten.
func TestRestoredIntoNewMesh(t *testing.T) {
	needs.Declare(t, needs.Time)
	named := func(m *harness.Mesh) *harness.Mesh {
		for i, p := range m.POPs {
			p.SetEnv("EDGEPROXY_NODE_ID", fmt.Sprintf("pop-%d", i))
		}
		return m
	}
	lost := named(harness.PlanMesh(t, 2))
	lost.Start(t)
	lost.POPs[0].SQL(t, harness.InsertSQL(harness.BackendRow("kept", "sa", harness.RefusingAddr(t))))
	harness.WaitForResult(t, "SELECT count(*) FROM pop_keys", "2", lost.POPs...)
	backup := filepath.Join(t.TempDir(), "backup.db")
	lost.POPs[0].MustRun(t, "backup", backup)
	for _, p := range lost.POPs {
		p.Kill(t)
	}

	m := named(harness.PlanMesh(t, 2))
	a, b := m.POPs[0], m.POPs[1]
	a.MustRun(t, "restore", backup)
	m.Start(t)
	harness.WaitForResult(t, "SELECT id FROM backends", "kept", a, b)
	harness.CheckReplication(t, "new", a, b)

	b.Kill(t)
	files, err := filepath.Glob(b.DB + "*")
	if err != nil {
		t.Fatal(err)
	}
	harness.RemoveAll(t, files...)
	b.Launch(t)
	b.WaitFor(t, func() error { return b.CheckNotReady("because the mesh rejects it", "pop forget pop-1") })
	b.Stop(t)
	harness.Eventually(t, harness.WaitTimeout, func() error { return a.RunCommand("pop", "forget", "pop-1") })
	harness.WaitForResult(t, "SELECT count(*) FROM pop_keys WHERE node='pop-1'", "0", a)
	b.Start(t)
	harness.WaitForResult(t, "SELECT count(*) FROM backends WHERE id='kept'", "1", a, b)
}
