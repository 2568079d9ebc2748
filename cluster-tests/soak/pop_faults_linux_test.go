//go:build slow

package soak

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

func (n *nemesis) kill() func() {
	p := n.takePOP(n.veteran)
	n.logf("kill %s", p.name)
	p.isBack = n.beginPeriod(away, p.name)
	endDeath, hasGone := n.beginPeriod(dead, p.name), n.beginPeriod(cameOrWent, p.name)
	p.Kill(n.t)
	hasGone()
	return func() {
		endDeath()
		n.start(p)
	}
}

func (n *nemesis) restart() func() {
	p := n.takePOP(n.veteran)
	n.logf("stop %s", p.name)
	awaitExit := n.stop(p, func() { p.Signal(n.t, syscall.SIGTERM) })
	return func() {
		awaitExit()
		n.start(p)
	}
}

// leave takes a POP out of the mesh while it has a job, which must keep its backend awake. The POP returns afterwards.
func (n *nemesis) leave() func() {
	p := n.takePOP(n.veteran)
	var job sync.WaitGroup
	job.Go(func() { n.visit(p, model, http.MethodPost, drainTime-2*time.Second) })
	pause(n.t.Context(), time.Second)
	n.logf("%s leaves", p.name)
	awaitExit := n.stop(p, func() { n.run(p, "pop", "leave") })
	n.meanwhile = append(n.meanwhile, func() {
		awaitExit()
		if n.hasCut { // its last message may be lost
			return
		}
		for _, peer := range n.freePOPs {
			n.expect(peer.name+" knows that "+p.name+" has left", func() error {
				if peer.CheckMember(p.name, "") == nil {
					return nil
				}
				return peer.CheckMember(p.name, "left")
			})
		}
	})
	return func() {
		job.Wait()
		n.start(p)
	}
}

// stop calls order, which makes a POP drain. It returns the function that waits for the POP's exit.
func (n *nemesis) stop(p *pop, order func()) (awaitExit func()) {
	p.isBack = n.beginPeriod(away, p.name)
	hasGone, ended := n.beginPeriod(cameOrWent, p.name), p.Ended
	order()
	go func() {
		<-ended
		hasGone()
		n.logf("  %s has exited", p.name)
	}()
	return func() {
		if code := p.Wait(n.t, harness.WaitTimeout); code != 0 {
			n.t.Errorf("%s has ended with %d after its drain, want 0", p.name, code)
		}
	}
}

func (n *nemesis) start(p *pop) {
	n.logf("  start %s", p.name)
	hasCome := n.beginPeriod(cameOrWent, p.name)
	p.Start(n.t)
	hasCome()
	p.isBack()
}

func (n *nemesis) drainPOP() func() {
	p := n.takePOP(nil)
	n.logf("drain %s", p.name)
	n.run(p, "pop", "drain", p.name, "--force")
	return func() { n.run(p, "pop", "enable", p.name) }
}

// fillDisk fills the disk of a POP, which must then reject writes, and serve as before.
func (n *nemesis) fillDisk() func() {
	p := n.takePOP(nil)
	n.logf("fill the disk of %s", p.name)
	hasCaughtUp := n.beginPeriod(fullDisk, p.name)
	harness.Eventually(n.t, harness.WaitTimeout, func() error { // SQLite would reuse the room in its log
		return p.Write("PRAGMA wal_checkpoint(TRUNCATE)")
	})
	p.SetDiskFull(n.t, true)
	n.meanwhile = append(n.meanwhile, func() {
		n.expect(p.name+" rejects writes", func() error {
			if n.addRow(p) != nil {
				return errors.New("it has acknowledged one")
			}
			return nil
		})
		n.expectServing(p, orders, shop)
		if !n.hasCut { // a POP that is cut off cannot start a backend
			n.expectServing(p, jobs)
		}
	})
	n.whenWhole = append(n.whenWhole, func() {
		n.expect(p.name+" accepts writes again", func() error {
			if n.addRow(p) == nil {
				return errors.New("it has rejected one")
			}
			return nil
		})
		hasCaughtUp()
	})
	return func() { p.SetDiskFull(n.t, false) }
}

func (n *nemesis) upgradeOne() func() {
	n.upgrade(n.takePOP(n.veteran), func() {})
	return func() {}
}

// upgradeAll upgrades the POPs in turn. A POP that has another fault gets its turn when that has ended.
func (n *nemesis) upgradeAll() func() {
	remaining := slices.DeleteFunc(shuffled(n.rand, n.pops), func(p *pop) bool { return p == n.veteran })
	upgradeAmong := func(pops []*pop) {
		for _, p := range pops {
			if i := slices.Index(remaining, p); i >= 0 {
				remaining = slices.Delete(remaining, i, i+1)
				n.upgrade(p, func() {})
				pause(n.t.Context(), n.between(0, time.Second))
			}
		}
	}
	n.meanwhile = append(n.meanwhile, func() { upgradeAmong(n.freePOPs) })
	return func() { n.whenWhole = append(n.whenWhole, func() { upgradeAmong(n.pops) }) }
}

// upgradeInCut cuts a POP off during its handover, too briefly for any count to expire. Meanwhile clients ask it for
// sessions at a full backend.
func (n *nemesis) upgradeInCut() func() {
	const outage, clients = 7 * time.Second, 14
	p := n.takePOP(n.veteran)
	var visits sync.WaitGroup
	n.upgrade(p, func() {
		n.logf("cut %s off for %s", p.name, outage)
		heal := n.cutOff(p.name)
		defer heal()
		for range clients {
			visits.Go(func() { n.visit(p, db, http.MethodGet, outage) })
			pause(n.t.Context(), outage/clients)
		}
	})
	return visits.Wait
}

// upgrade returns when the new process serves. The old one keeps its queues and connections, without a time limit.
// The handover can begin much later than the command, and upgrade calls inHandover at that moment.
func (n *nemesis) upgrade(p *pop, inHandover func()) {
	n.logf("upgrade %s", p.name)
	p.oldPIDs = append(p.oldPIDs, p.PID)
	logged := len(p.Log.String())
	hasLogged := func(message string) func() error {
		return func() error {
			if !strings.Contains(p.Log.String()[logged:], message) {
				return fmt.Errorf("%s has not logged %q", p.name, message)
			}
			return nil
		}
	}
	var watchers sync.WaitGroup
	defer watchers.Wait()
	watchers.Go(func() {
		if err := harness.WaitFor(harness.WaitTimeout, hasLogged("the new process takes over")); err != nil {
			n.t.Error(err)
			return
		}
		n.logf("  %s begins its handover", p.name)
		hasHandedOver := n.beginPeriod(upgraded, p.name)
		watchers.Go(inHandover)
		if err := harness.WaitFor(harness.WaitTimeout, hasLogged("the new process serves")); err != nil {
			n.t.Error(err)
		}
		hasHandedOver()
		n.logf("  the new process of %s serves", p.name)
	})
	p.UpgradeWithOverlap(n.t)
}

// awaitOldProcesses ends the test unless the old processes of a POP end by themselves, as their clients do.
func (n *nemesis) awaitOldProcesses(p *pop) {
	if len(p.oldPIDs) == 0 {
		return
	}
	harness.Eventually(n.t, restTimeout, func() error {
		if slices.ContainsFunc(p.oldPIDs, harness.IsRunning) {
			return errors.New("an old process of " + p.name + " still runs")
		}
		return nil
	})
	if err := p.AdoptNewProcess(n.t); err != nil {
		n.t.Fatal(err)
	}
	p.oldPIDs = nil
	n.logf("  %s has no old process any more", p.name)
}
