package clustertests

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

func TestClosingNamesThePOPWithAFullDisk(t *testing.T) {
	t.Parallel()
	d := newDiskTest(t)
	d.good.MustRun(t, "service", "add", "shop", "--http", "--mode", "tcp", "--wait", "30s")
	awaitWarning := func(want string) {
		for _, p := range d.POPs {
			p.WaitFor(t, func() error {
				got := ""
				for _, w := range p.Status(t).Warnings {
					if w.Help == "changes-not-stored" {
						_, got, _ = strings.Cut(w.Text, ": ")
					}
				}
				if got != want {
					return fmt.Errorf("%s warns of %q, want %q", p.Node, got, want)
				}
				return nil
			})
		}
	}
	d.disk.Arm(1, syscall.ENOSPC)
	expectExit(t, d.good, "route set shop /admin --allow 192.0.2.1", 0, d.bad.Node+": it cannot store changes", "full")
	expectExit(t, d.good, "client deny 192.0.2.7 --wait 3s", 1, d.bad.Node+": it cannot store changes")
	awaitWarning("client rules, service shop")
	d.disk.Repair()
	expectExit(t, d.good, "client deny 192.0.2.7 --wait 30s", 0)
	awaitWarning("")
}

func TestClosingNamesThePOPThatSetsARecordAside(t *testing.T) {
	t.Parallel()
	for reason, ms := range map[string]int64{"it holds changes in quarantine": 1<<47 - 1, "it has rejected a change": 1<<48 - 1} {
		t.Run(reason, func(t *testing.T) {
			t.Parallel()
			m := harness.NewMesh(t, 2)
			near, far, ahead := m.POPs[0], m.POPs[1], newLyingPOP(t, m.Key, "ahead")
			if err := ahead.sendBadStream(far, append(ahead.helloFrame("ahead"), ahead.rowFrame("ahead", "new", 1, ms, 1)...), false); err != nil {
				t.Fatal(err)
			}
			if strings.HasSuffix(reason, "quarantine") { // it counts only if the asking POP does not hold the record too
				harness.WaitForResult(t, "SELECT count(*) FROM crdt_quarantine", "1", m.POPs...)
				expectExit(t, near, "client deny 192.0.2.6 --wait 30s", 0)
				near.MustRun(t, "records", "quarantine", "drop", "backends/new")
			}
			awaitReason(t, near, "client deny 192.0.2.7", far.Node+": "+reason)
		})
	}
}
