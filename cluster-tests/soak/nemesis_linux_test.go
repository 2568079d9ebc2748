//go:build slow

package soak

import (
	"math/rand/v2"
	"slices"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// fault is a kind of fault or operation. begin causes it, and returns the function that ends it.
type fault struct {
	name  string
	begin func(*nemesis) (repair func())
}

// Cuts and freezes excuse the most, so the other faults of POPs are listed twice.
var faults = []fault{
	{"kill", (*nemesis).kill}, {"kill", (*nemesis).kill},
	{"restart", (*nemesis).restart}, {"restart", (*nemesis).restart},
	{"upgrade", (*nemesis).upgrade}, {"upgrade", (*nemesis).upgrade},
	{"drain of a POP", (*nemesis).drainPOP},
	{"freeze", (*nemesis).freeze},
	{"cut", (*nemesis).cut},
	{"drain of a backend", (*nemesis).drainBackend},
	{"crash of a backend", (*nemesis).crashBackend},
	{"restart of an agent", (*nemesis).restartAgent},
}

// nemesis causes the faults. It runs in the test's goroutine.
type nemesis struct {
	*soak
	rand    *rand.Rand
	veteran *pop    // keeps its process for the whole soak, so that small leaks add up
	deck    []fault // the next faults; it is refilled with all of them in a random order
	played  int

	// Of the present round.
	freePOPs     []*pop // without a fault, in a random order
	freeBackends []*backend
	whenWhole    []func() // called when the POPs form a mesh again
}

func newNemesis(s *soak) *nemesis {
	n := &nemesis{soak: s, rand: harness.NewRand(s.t)}
	n.veteran = s.pops[n.rand.IntN(len(s.pops))]
	s.logf("%s keeps its process", n.veteran.name)
	return n
}

func (n *nemesis) hasPlayedAll() bool { return n.played >= len(faults) }

// playRound begins two faults, lets them last, and ends them in any order. Then it waits until the mesh is whole.
func (n *nemesis) playRound() {
	n.freePOPs, n.freeBackends, n.whenWhole = shuffled(n.rand, n.pops), shuffled(n.rand, n.backends), nil
	first := n.beginFault()
	n.wait(0, 2*time.Second)
	second := n.beginFault()
	n.wait(2*time.Second, 16*time.Second) // a POP counts as failed after about 10 s
	for _, repair := range shuffled(n.rand, []func(){first, second}) {
		repair()
	}
	harness.WaitForMesh(n.t, n.mesh.POPs...)
	for _, f := range n.whenWhole {
		f()
	}
	n.logf("the mesh is whole")
	n.wait(2*time.Second, 10*time.Second)
}

func (n *nemesis) beginFault() (repair func()) {
	if len(n.deck) == 0 {
		n.deck = shuffled(n.rand, faults)
	}
	f := n.deck[0]
	n.deck = n.deck[1:]
	n.played++
	n.journal.count("faults: " + f.name)
	end := f.begin(n)
	return func() {
		end()
		n.logf("  the %s has ended", f.name)
	}
}

func (n *nemesis) wait(least, most time.Duration) {
	pause(n.t.Context(), least+time.Duration(n.rand.Int64N(int64(most-least))))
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
	from := time.Now()
	return func() { n.journal.addPeriod(c, subject, from) }
}

// noteEvent notes a period without a length.
func (n *nemesis) noteEvent(c condition, subject string) { n.journal.addPeriod(c, subject, time.Now()) }

// afterExit calls f when a process has ended, and then closes the channel.
func (n *nemesis) afterExit(pid int, f func()) <-chan struct{} {
	done := make(chan struct{})
	go func() {
		defer close(done)
		for harness.IsRunning(pid) && pause(n.t.Context(), 100*time.Millisecond) {
		}
		f()
	}()
	return done
}

func (n *nemesis) kill() func() {
	p := n.takePOP(n.veteran)
	n.logf("kill %s", p.name)
	endDeath := n.beginPeriod(dead, p.name)
	n.whenWhole = append(n.whenWhole, n.beginPeriod(fewerPOPs, ""))
	p.Kill(n.t)
	n.noteEvent(lenderChange, p.region)
	return func() {
		endDeath()
		n.start(p)
	}
}

func (n *nemesis) restart() func() {
	p := n.takePOP(n.veteran)
	n.logf("stop %s", p.name)
	hasEnded := n.afterExit(p.PID, n.beginPeriod(lenderChange, p.region))
	n.whenWhole = append(n.whenWhole, n.beginPeriod(fewerPOPs, ""))
	p.Signal(n.t, syscall.SIGTERM)
	return func() {
		if code := p.Wait(n.t, harness.WaitTimeout); code != 0 {
			n.t.Errorf("%s has ended with %d after SIGTERM, want 0", p.name, code)
		}
		<-hasEnded
		n.start(p)
	}
}

func (n *nemesis) start(p *pop) {
	n.logf("  start %s", p.name)
	n.whenWhole = append(n.whenWhole, n.beginPeriod(lenderChange, p.region), n.beginPeriod(sixthPOP, ""))
	p.Start(n.t)
}

func (n *nemesis) upgrade() func() {
	p := n.takePOP(n.veteran)
	n.logf("upgrade %s", p.name)
	oldHasEnded := n.afterExit(p.PID, n.beginPeriod(upgrade, ""))
	p.UpgradeWithOverlap(n.t)
	return func() {
		if err := p.AdoptNewProcess(n.t); err != nil {
			n.t.Fatal(err)
		}
		<-oldHasEnded
	}
}

func (n *nemesis) drainPOP() func() {
	p := n.takePOP(nil)
	n.logf("drain %s", p.name)
	n.run(p, "pop", "drain", p.name, "--force")
	return func() { n.run(p, "pop", "enable", p.name) }
}

func (n *nemesis) freeze() func() {
	p := n.takePOP(nil)
	n.logf("freeze %s", p.name)
	n.whenWhole = append(n.whenWhole, n.beginPeriod(stall, p.name), n.beginPeriod(fewerPOPs, ""))
	process := p.Cmd.Process
	n.t.Cleanup(func() { _ = process.Signal(syscall.SIGCONT) }) // a frozen process cannot shut down
	p.Signal(n.t, syscall.SIGSTOP)
	return func() {
		n.whenWhole = append(n.whenWhole, n.beginPeriod(sixthPOP, ""))
		p.Signal(n.t, syscall.SIGCONT)
	}
}

// cut cuts a POP or its whole region off, or only the path between two POPs.
func (n *nemesis) cut() func() {
	pops := shuffled(n.rand, n.pops)
	a, b := pops[0], pops[1]
	var isCut func(from, to *pop) bool
	switch n.rand.IntN(3) {
	case 0:
		n.logf("cut %s off", a.name)
		isCut = func(from, to *pop) bool { return (from == a) != (to == a) }
	case 1:
		n.logf("cut the region %s off", a.region)
		isCut = func(from, to *pop) bool { return (from.region == a.region) != (to.region == a.region) }
	default:
		n.logf("cut %s from %s", a.name, b.name)
		isCut = func(from, to *pop) bool { return from == a && to == b || from == b && to == a }
	}
	setCut := func(cut bool) {
		for _, from := range pops {
			for _, to := range pops {
				if isCut(from, to) {
					_ = n.network.Change(from.index, to.index, func(l *harness.Link) { l.Cut = cut }) // it cannot fail between namespaces
				}
			}
		}
	}
	n.whenWhole = append(n.whenWhole, n.beginPeriod(partition, ""))
	setCut(true)
	return func() { setCut(false) }
}

func (n *nemesis) drainBackend() func() {
	b, p := n.takeBackend(), n.takePOP(nil)
	n.logf("drain %s at %s", b.ID, p.name)
	endCommand := n.beginPeriod(backendOut, b.ID)
	n.run(p, "backend", "drain", b.ID)
	endCommand()
	return func() { n.run(p, "backend", "enable", b.ID) }
}

func (n *nemesis) crashBackend() func() {
	b := n.takeBackend()
	n.logf("crash %s", b.ID)
	n.whenWhole = append(n.whenWhole, n.beginPeriod(backendOut, b.ID))
	b.Stop()
	return b.startServer
}

// restartAgent ends an agent by a signal. Only SIGTERM unregisters its backend.
func (n *nemesis) restartAgent() func() {
	b, signal := n.takeBackend(), shuffled(n.rand, []syscall.Signal{syscall.SIGTERM, syscall.SIGHUP, syscall.SIGKILL})[0]
	n.logf("end the agent of %s: %s", b.ID, signal)
	if signal == syscall.SIGTERM {
		n.whenWhole = append(n.whenWhole, n.beginPeriod(backendOut, b.ID))
	}
	if err := b.agent.Process.Signal(signal); err != nil {
		n.t.Fatalf("cannot signal the agent of %s: %v", b.ID, err)
	}
	return func() {
		b.agent.Kill() // it may still wait for a frozen POP
		b.startAgent()
	}
}

// run runs a command at a POP, and does not wait for the others.
func (n *nemesis) run(p *pop, args ...string) {
	if err := p.RunCommand(args...); err != nil {
		n.t.Fatal(err)
	}
}
