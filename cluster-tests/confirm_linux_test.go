package clustertests

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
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
