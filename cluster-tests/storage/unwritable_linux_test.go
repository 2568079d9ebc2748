package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// writeFaults keep a stopped POP on a small disk from writing, until repair is called.
var writeFaults = map[string]func(*testing.T, *harness.POP) (repair func()){
	"full": func(t *testing.T, p *harness.POP) func() {
		p.SetDiskFull(t, true)
		return func() { p.SetDiskFull(t, false) }
	},
	"read-only": func(t *testing.T, p *harness.POP) func() {
		remount(t, p, syscall.MS_RDONLY, "")
		return func() { remount(t, p, 0, "") }
	},
	"no inodes": func(t *testing.T, p *harness.POP) func() {
		p.PinFiles(t)
		remount(t, p, 0, "nr_inodes=100")
		for i := range 100 {
			_ = os.WriteFile(fmt.Sprint(p.Dir, "/session-", i), nil, 0o600) // the last ones fail
		}
		return func() { remount(t, p, 0, "nr_inodes=1000") }
	},
	"locked": func(t *testing.T, p *harness.POP) func() {
		holder := harness.OpenSQL(t, p.DB)
		holder.Exec(t, "BEGIN IMMEDIATE")
		return func() { holder.Exec(t, "COMMIT") }
	},
}

func remount(t *testing.T, p *harness.POP, flags uintptr, options string) {
	t.Helper()
	if err := syscall.Mount("", p.Dir, "", syscall.MS_REMOUNT|flags, options); err != nil {
		t.Fatal(err)
	}
}

// TestDeletedFileRepairsNoDisk tests the faults themselves. A POP that is ended in its first second leaves such a file.
func TestDeletedFileRepairsNoDisk(t *testing.T) {
	needs.Declare(t, needs.Root)
	for _, name := range []string{"full", "no inodes"} {
		p := harness.NewPOP(t)
		p.MoveToSmallDisk(t)
		leftover := p.DB + ".joining"
		write := func() error { return os.WriteFile(leftover, []byte("x"), 0o600) }
		if err := write(); err != nil {
			t.Fatal(err)
		}
		writeFaults[name](t, p)
		if err := os.Remove(leftover); err != nil {
			t.Fatal(err)
		}
		if err := write(); !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("%s: a write returned %v, want no space", name, err)
		}
	}
}

// startPair starts two POPs with the backend app, which only bad reaches. bad keeps its addresses through a restart.
func startPair(t *testing.T) (good, bad *harness.POP) {
	m := harness.PlanMesh(t, 2)
	good, bad = m.POPs[0], m.POPs[1]
	bad.SetEnv("EDGEPROXY_LISTEN_ADDR", harness.FreeAddress(t))
	bad.SetEnv("EDGEPROXY_API_ADDR", harness.FreeAddress(t))
	m.Start(t)
	harness.MustRunAt(t, bad, "backend add app --app web --region eu --addr %s --pop %s --wait 60s", harness.StartBackend(t, "app", "eu").Addr, bad.Node)
	harness.WaitForEqualRows(t, harness.WaitTimeout, good, bad)
	return good, bad
}

func TestStartWithoutWriting(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Time)
	for name, fault := range writeFaults {
		for how, end := range map[string]func(*harness.POP, testing.TB){"stop": (*harness.POP).Stop, "kill": (*harness.POP).Kill} {
			t.Run(name+" after a "+how, func(t *testing.T) {
				needs.Declare(t)
				good, bad := startPair(t)
				bad.MustRun(t, "backend", "set", "app", "--weight", "4711") // after a kill it is only in the log
				end(bad, t)
				bad.MoveToSmallDisk(t)
				repair := fault(t, bad)
				bad.Launch(t)
				harness.Eventually(t, harness.WaitTimeout, bad.CheckReady)
				for _, p := range []*harness.POP{bad, good} {
					harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckBackend("", "app") })
					harness.WaitForWarning(t, p, true, bad.Node, "takes no changes")
				}
				if name == "read-only" {
					harness.WaitForWarning(t, bad, true, "under systemd, then restart")
				}
				checkCommandsOnlyRead(t, bad)

				repair()
				harness.WaitForWarning(t, good, false, "takes no changes")
				bad.WaitFor(t, bad.CheckReady)
				bad.MustRun(t, "backend", "set", "app", "--soft", "7")
				good.MustRun(t, "backend", "set", "app", "--hard", "9")
				harness.WaitForResult(t, "SELECT weight, soft_limit, hard_limit FROM backends", "4711|7|9", good, bad)
			})
		}
	}
}

func TestFullPOPServesWithoutAHeartbeatAndAPurge(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Time)
	good, bad := startPair(t)
	harness.MustRunAt(t, good, "backend add job --app jobs --region eu --addr %s", harness.StartBackend(t, "job", "eu").Addr)
	good.SQL(t, fmt.Sprintf("INSERT INTO registrations (id, pop, heartbeat_ms, ttl_secs) VALUES ('job', '%s', %d, 3600)", good.Node, time.Now().UnixMilli()))
	harness.MustRunAt(t, good, "service add site --website --mode tcp --cache --listen %s", harness.FreeAddress(t))
	harness.WaitForEqualRows(t, harness.WaitTimeout, good, bad)
	bad.SetEnv("EDGEPROXY_APP", "web")
	bad.Stop(t)
	good.SQL(t, "UPDATE registrations SET heartbeat_ms = heartbeat_ms + 1")
	good.MustRun(t, "cache", "purge", "site")
	bad.MoveToSmallDisk(t)
	bad.SetDiskFull(t, true)
	bad.Launch(t)
	harness.WaitForWarning(t, good, true, bad.Node, "serves clients without", "purges", "registrations")
	harness.Eventually(t, harness.WaitTimeout, func() error { return bad.CheckBackend("", "app") })
	bad.SetDiskFull(t, false)
	harness.WaitForEqualRows(t, harness.WaitTimeout, good, bad)
}

func checkCommandsOnlyRead(t *testing.T, p *harness.POP) {
	t.Helper()
	const query = "SELECT weight FROM backends"
	harness.ExpectWords(t, p.MustRun(t, "status", "--json"), "takes no changes")
	harness.ExpectWords(t, p.MustRun(t, "query", query), "4711")
	harness.ExpectWords(t, p.MustRun(t, "history", "--json"), `app"`)
	for _, flags := range [][]string{nil, {"--db", p.DB}} {
		copied := filepath.Join(t.TempDir(), "backup.db")
		p.MustRun(t, append([]string{"backup", copied}, flags...)...)
		harness.ExpectWords(t, harness.RunSQL(t, copied, query), "4711")
	}
	harness.ExpectWords(t, fmt.Sprint(p.RunCommand("backend", "set", "app", "--weight", "1")), "cannot", p.Dir)
}

// TestUnwritableOldDiskStaysClosedAndLosesNoWrite: the disk is a restored one, and full. So the POP lacks a write of its
// own, whose sequence number a write on that disk must not get again.
func TestUnwritableOldDiskStaysClosedAndLosesNoWrite(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Time)
	good, bad := startPair(t)
	oldDisk := t.TempDir()
	bad.Stop(t)
	harness.MustRunTool(t, "cp", "-a", bad.Dir+"/.", oldDisk)
	bad.Start(t)
	bad.MustRun(t, "backend", "set", "app", "--soft", "7")
	harness.WaitForResult(t, "SELECT soft_limit FROM backends", "7", good)
	bad.Stop(t)
	harness.MustRunAt(t, good, "client deny 192.0.2.7")
	harness.MustRunTool(t, "cp", "-a", oldDisk+"/.", bad.Dir)
	bad.SQL(t, "UPDATE backends SET weight = 3")
	bad.MoveToSmallDisk(t)
	bad.SetDiskFull(t, true)
	bad.Launch(t)

	for _, p := range []*harness.POP{good, bad} {
		harness.WaitForWarning(t, p, true, bad.Node, "takes no clients", "no space")
		harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckPOPState(bad, "starting") })
	}
	good.WaitFor(t, func() error { return good.CheckBackend("", "app") })
	good.Stop(t)
	good.Start(t)
	if err := errors.Join(bad.CheckNotReady("starting"), bad.CheckNotReady("cannot be written")); err != nil {
		t.Errorf("after a restart of the other POP: %v", err)
	}

	bad.SetDiskFull(t, false)
	bad.WaitFor(t, bad.CheckReady)
	harness.WaitForResult(t, "SELECT weight, soft_limit FROM backends", "3|7", good, bad)
	harness.WaitForEqualRows(t, harness.WaitTimeout, good, bad)
}

func TestCommandForAStoppedPOPDoesNotReachTheOneAtItsPort(t *testing.T) {
	needs.Declare(t, needs.Time)
	good, bad := startPair(t)
	bad.Stop(t)
	bad.SetEnv("EDGEPROXY_API_ADDR", good.API)
	harness.ExpectWords(t, fmt.Sprint(bad.RunCommand("backend", "drain", "app")), "no edgeproxy runs here")
}

func TestHungDiskKeepsSystemdNotified(t *testing.T) {
	needs.Declare(t, needs.Time)
	socket, hears := harness.NotifySocket(t)
	p := harness.NewPOP(t, "NOTIFY_SOCKET="+socket+".link")
	p.Seed(t, harness.StartBackends(t, "sa")...)
	disk := harness.InjectFaults(t, p)
	p.Start(t)
	disk.SlowSync(50 * time.Second)
	defer disk.SlowSync(0)
	// If one of the POP's own writes hangs first, this one waits for the end of the hang.
	var write sync.WaitGroup
	write.Go(func() {
		if err := p.Write("UPDATE backends SET weight = 3"); err != nil {
			t.Error(err)
		}
	})
	defer write.Wait()
	p.WaitFor(t, func() error { return p.CheckNotReady("the disk hangs") })
	if err := os.Symlink(socket, socket+".link"); err != nil { // so no earlier message is heard
		t.Fatal(err)
	}
	hears("WATCHDOG=1")
	if err := errors.Join(p.CheckBackend("", "sa-1"), p.CheckNotReady("the disk hangs")); err != nil {
		t.Error(err)
	}
	disk.SlowSync(0)
	p.WaitFor(t, p.CheckReady)
}

// TestUpgradeNamesAFullDisk: the command must name the cause, because the log is often on the same disk.
func TestUpgradeNamesAFullDisk(t *testing.T) {
	needs.Declare(t, needs.Root)
	p := harness.NewPOP(t)
	p.MoveToSmallDisk(t)
	p.Start(t)
	p.SetDiskFull(t, true)
	harness.ExpectWords(t, fmt.Sprint(p.RunCommand("pop", "upgrade")), "keeps serving", "not enough disk space")
	p.SetDiskFull(t, false)
	p.Upgrade(t)
}
