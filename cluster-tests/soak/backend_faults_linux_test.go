//go:build slow

package soak

import (
	"fmt"
	"slices"
	"syscall"
)

// takeOut calls cause, which takes a backend out. It returns the function that brings the backend back by repair.
func (n *nemesis) takeOut(b *backend, cause, repair func()) func() {
	n.lastUntilWhole(backendOut, b.ID)
	isOut := n.beginPeriod(backendChange, b.ID)
	cause()
	isOut()
	return func() {
		n.lastUntilWhole(backendChange, b.ID)
		repair()
	}
}

func (n *nemesis) drainBackend() func() {
	b, p := n.takeBackend(), n.takePOP(nil)
	n.logf("drain %s at %s", b.ID, p.name)
	return n.takeOut(b, func() { n.run(p, "backend", "drain", b.ID) }, func() { n.run(p, "backend", "enable", b.ID) })
}

func (n *nemesis) crashBackend() func() {
	b := n.takeBackend()
	n.logf("crash %s", b.ID)
	return n.takeOut(b, b.Stop, b.startServer)
}

// restartAgent ends an agent by a signal. Only SIGTERM unregisters its backend.
func (n *nemesis) restartAgent() func() {
	b, signal := n.takeBackend(), shuffled(n.rand, []syscall.Signal{syscall.SIGTERM, syscall.SIGHUP, syscall.SIGKILL})[0]
	n.logf("end the agent of %s: %s", b.ID, signal)
	end := func() {
		if err := b.agent.Process.Signal(signal); err != nil {
			n.t.Fatalf("cannot signal the agent of %s: %v", b.ID, err)
		}
	}
	restart := func() {
		b.agent.Kill() // it may still wait for a frozen POP
		b.startAgent()
	}
	if signal == syscall.SIGTERM || b.app.sleeps { // a sleeper is down without its agent
		return n.takeOut(b, end, restart)
	}
	end()
	return restart
}

// forceFallback lets the machine of the only backend of model die, with its agent. The fallback must then get the
// clients, and lose them when the machine is back.
func (n *nemesis) forceFallback() func() {
	b, standIn := n.backendOf(model), n.backendOf(spare)
	if !slices.Contains(n.freeBackends, b) || !slices.Contains(n.freeBackends, standIn) {
		n.logf("no fallback, because one of its backends has a fault")
		return func() {}
	}
	n.freeBackends = slices.DeleteFunc(n.freeBackends, func(other *backend) bool { return other == b || other == standIn })
	expectServer := func(pops []*pop, want *backend) {
		for _, p := range pops {
			n.expect(fmt.Sprintf("%s serves model at %s", want.ID, p.name), func() error {
				id, err := n.serverOf(p, model)
				if err == nil && id != want.ID {
					return fmt.Errorf("%s does", id)
				}
				return err
			})
		}
	}
	n.logf("the machine of %s dies", b.ID)
	n.meanwhile = append(n.meanwhile, func() { expectServer(n.freePOPs, standIn) })
	die := func() {
		b.agent.Kill()
		b.Stop()
	}
	repair := n.takeOut(b, die, b.startAgent)
	return func() {
		repair()
		n.whenWhole = append(n.whenWhole, func() { expectServer(n.pops, b) })
	}
}
