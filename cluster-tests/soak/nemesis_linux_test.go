//go:build slow

package soak

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

var faultsFlag = flag.String("faults", "", "the kinds of faults that TestMeshSoak causes, separated by commas; empty: all")

// fault is a kind of fault or operation. begin causes it, and returns the function that ends it.
type fault struct {
	name  string
	begin func(*nemesis) (repair func())
}

var faults = []fault{
	{"kill", (*nemesis).kill},
	{"restart", (*nemesis).restart},
	{"leave", (*nemesis).leave},
	{"drain-pop", (*nemesis).drainPOP},
	{"full-disk", (*nemesis).fillDisk},
	{"upgrade", (*nemesis).upgradeOne},
	{"upgrade-all", (*nemesis).upgradeAll},
	{"upgrade-in-cut", (*nemesis).upgradeInCut},
	{"freeze", (*nemesis).freeze},
	{"cut", (*nemesis).cut},
	{"long-cut", (*nemesis).cutForLong},
	{"drain-backend", (*nemesis).drainBackend},
	{"crash-backend", (*nemesis).crashBackend},
	{"restart-agent", (*nemesis).restartAgent},
	{"fallback", (*nemesis).forceFallback},
}

// chosenFaults returns the faults that -faults names.
func chosenFaults() (chosen []fault, err error) {
	if *faultsFlag == "" {
		return faults, nil
	}
	var names []string
	for _, f := range faults {
		names = append(names, f.name)
	}
	for name := range strings.SplitSeq(*faultsFlag, ",") {
		i := slices.Index(names, name)
		if i < 0 {
			return nil, fmt.Errorf("-faults: there is no fault %q: choose from %s", name, strings.Join(names, ","))
		}
		chosen = append(chosen, faults[i])
	}
	return chosen, nil
}

// nemesis causes the faults. It runs in the test's goroutine.
type nemesis struct {
	*soak
	rand    *rand.Rand
	veteran *pop    // keeps its process, so that small leaks add up; nil in the first lap
	chosen  []fault // the kinds of faults
	deck    []fault // the next faults; it is refilled with the chosen ones in a random order
	played  int
	round
}

// round has the state of two faults that overlap.
type round struct {
	freePOPs     []*pop // without a fault, in a random order
	freeBackends []*backend
	cuts         []*paths // that last now
	hasCut       bool     // the round has had a cut or a frozen POP
	meanwhile    []func() // called when both faults have begun
	periodEnds   []func() // called when the POPs form a mesh again, and use all backends
	whenWhole    []func() // called after them
}

// chooseVeteran spares one POP all further ends of its process.
func (n *nemesis) chooseVeteran() {
	if n.veteran == nil {
		n.veteran = n.pops[n.rand.IntN(len(n.pops))]
		n.logf("%s keeps its process from now on", n.veteran.name)
	}
}

func (n *nemesis) hasPlayedAll() bool { return n.played >= len(n.chosen) }

// playRound begins two faults, lets them last, and ends them in any order. Then it waits until the mesh is whole.
func (n *nemesis) playRound() {
	n.round = round{freePOPs: shuffled(n.rand, n.pops), freeBackends: shuffled(n.rand, n.backends)}
	first := n.beginFault()
	pause(n.t.Context(), n.between(0, 2*time.Second))
	second := n.beginFault()
	end := time.Now().Add(n.between(2*time.Second, 16*time.Second)) // a POP counts as failed after about 10 s
	for _, f := range n.meanwhile {
		f()
	}
	harness.WaitUntil(n.t.Context(), end)
	for _, repair := range shuffled(n.rand, []func(){first, second}) {
		repair()
	}
	harness.WaitForMesh(n.t, n.mesh.POPs...)
	n.expect("all POPs use all backends again", n.checkBackendsUsable)
	for _, f := range slices.Concat(n.periodEnds, n.whenWhole) {
		f()
	}
	n.logf("the mesh is whole")
	end = time.Now().Add(n.between(2*time.Second, 10*time.Second))
	for _, p := range n.pops {
		n.awaitOldProcesses(p)
	}
	harness.WaitUntil(n.t.Context(), end)
}

func (n *nemesis) beginFault() (repair func()) {
	if len(n.deck) == 0 {
		n.deck = shuffled(n.rand, n.chosen)
	}
	f := n.deck[0]
	n.deck = n.deck[1:]
	n.played++
	n.journal.count("faults: " + f.name)
	end := f.begin(n)
	return func() {
		end()
		n.logf("  %s has ended", f.name)
	}
}

func (n *nemesis) between(least, most time.Duration) time.Duration {
	return least + time.Duration(n.rand.Int64N(int64(most-least)))
}

func shuffled[T any](r *rand.Rand, list []T) []T {
	list = slices.Clone(list)
	r.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	return list
}

// takePOP returns a POP that has no fault in this round, and is not the spared one, which may be nil.
func (n *nemesis) takePOP(spared *pop) *pop {
	i := slices.IndexFunc(n.freePOPs, func(p *pop) bool { return p != spared })
	p := n.freePOPs[i]
	n.freePOPs = slices.Delete(n.freePOPs, i, i+1)
	return p
}

func (n *nemesis) takeBackend() *backend {
	b := n.freeBackends[0]
	n.freeBackends = n.freeBackends[1:]
	return b
}

// beginPeriod returns the function that ends a period which begins now.
func (n *nemesis) beginPeriod(c condition, subject string) (end func()) {
	return n.journal.begin(period{condition: c, subject: subject})
}

// lastUntilWhole begins a period that ends when the mesh is whole.
func (n *nemesis) lastUntilWhole(c condition, subject string) {
	n.periodEnds = append(n.periodEnds, n.beginPeriod(c, subject))
}

// noteLoss notes that some POPs lose a POP now.
func (n *nemesis) noteLoss(pop string) { n.beginPeriod(cameOrWent, pop)() }

// noteReturn notes that some POPs can reach a POP again, and will find it.
func (n *nemesis) noteReturn(pop string) {
	now := time.Now()
	n.journal.addPeriod(period{condition: cameOrWent, subject: pop, from: now, to: now.Add(mergeTime)})
}

// expect waits until check returns nil. If that takes too long, it notes a finding, and the soak goes on.
func (n *nemesis) expect(what string, check func() error) {
	n.journal.count(failedChecks.total)
	if err := harness.WaitFor(harness.WaitTimeout, check); err != nil {
		n.journal.add(finding{counter: failedChecks, subject: what, at: time.Now(), text: fmt.Sprintf("expected that %s: %v", what, err)})
	}
}

// expectServing expects that a POP serves the apps.
func (n *nemesis) expectServing(p *pop, apps ...*app) {
	for _, a := range apps {
		n.expect(p.name+" serves "+a.name, func() error {
			_, err := n.serverOf(p, a)
			return err
		})
	}
}

// run runs a command at a POP, and does not wait for the others.
func (n *nemesis) run(p *pop, args ...string) {
	if err := p.RunCommand(args...); err != nil {
		n.t.Fatal(err)
	}
}
