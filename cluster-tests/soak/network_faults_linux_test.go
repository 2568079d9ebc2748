//go:build slow

package soak

import (
	"slices"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// freeze stops the process of a POP. For the other POPs, that is a partition.
func (n *nemesis) freeze() func() {
	p := n.takePOP(nil)
	n.logf("freeze %s", p.name)
	n.hasCut = true
	isBack := n.beginPeriod(away, p.name)
	n.noteLoss(p.name)
	hasThawed := n.journal.begin(period{condition: frozen, subject: p.name, paths: around(p.name)})
	process := p.Cmd.Process
	n.t.Cleanup(func() { _ = process.Signal(syscall.SIGCONT) }) // a frozen process cannot shut down
	p.Signal(n.t, syscall.SIGSTOP)
	return func() {
		n.noteReturn(p.name)
		p.Signal(n.t, syscall.SIGCONT)
		hasThawed()
		isBack()
	}
}

// cut cuts a POP or its whole region off, or only the path between two POPs.
func (n *nemesis) cut() func() {
	pops := shuffled(n.rand, n.pops)
	a, b := pops[0], pops[1]
	switch n.rand.IntN(3) {
	case 0:
		n.logf("cut %s off", a.name)
		return n.cutOff(a.name)
	case 1:
		n.logf("cut the region %s off", a.region)
		return n.cutOff(popsOf(a.region)...)
	}
	n.logf("cut %s from %s", a.name, b.name)
	ends := []string{a.name, b.name}
	return n.cutPaths(func(from, to string) bool { return slices.Contains(ends, from) && slices.Contains(ends, to) }, ends)
}

// cutForLong cuts off the POP that the agents of a region ask first, alone or with its region. The cut lasts until each
// side takes the other for failed, and then for longer than a backend needs to fall asleep. Both sides must serve.
func (n *nemesis) cutForLong() func() {
	group := popsOf(shuffled(n.rand, []string{"eu", "us"})[0])
	if n.rand.IntN(2) == 0 {
		group = group[:1]
	}
	n.logf("cut %v off for long", group)
	n.meanwhile = append(n.meanwhile, func() {
		isCut := around(group...)
		for _, p := range n.freePOPs {
			i := slices.IndexFunc(n.freePOPs, func(peer *pop) bool { return isCut(p.name, peer.name) })
			if i < 0 { // the other side has another fault too
				continue
			}
			peer := n.freePOPs[i].name
			n.expect(p.name+" lists "+peer+" as failed", func() error { return p.CheckMember(peer, "failed") })
		}
		n.logf("  the sides list each other as failed")
		end := time.Now().Add(sleepAfter + 5*time.Second)
		for _, p := range n.freePOPs {
			n.expectServing(p, shop)
		}
		harness.WaitUntil(n.t.Context(), end)
	})
	return n.cutOff(group...)
}

// cutOff cuts a group of POPs off. One of the sides loses the lender of each region.
func (n *nemesis) cutOff(group ...string) (heal func()) {
	return n.cutPaths(around(group...), []string{lendersOf("eu")[0], lendersOf("us")[0]})
}

// cutPaths drops all packets on the paths. lost has the POPs that others may give up as their lender.
func (n *nemesis) cutPaths(isCut paths, lost []string) (heal func()) {
	n.hasCut = true
	n.cuts = append(n.cuts, &isCut)
	hasHealed := n.journal.begin(period{condition: cut, paths: isCut})
	for _, name := range lost {
		n.noteLoss(name)
	}
	n.applyCuts()
	return func() {
		n.cuts = slices.DeleteFunc(n.cuts, func(other *paths) bool { return other == &isCut })
		for _, name := range lost {
			n.noteReturn(name)
		}
		n.applyCuts()
		hasHealed()
		n.logf("  the cut is healed")
	}
}

func (n *nemesis) applyCuts() {
	for _, from := range n.pops {
		for _, to := range n.pops {
			isCut := slices.ContainsFunc(n.cuts, func(c *paths) bool { return (*c)(from.name, to.name) })
			_ = n.network.Change(from.index, to.index, func(l *harness.Link) { l.Cut = isCut }) // it cannot fail between namespaces
		}
	}
}
