package node

import (
	"errors"
	"fmt"
	"time"
)

// The steps and checks of TestHistories in which all machine clocks are corrected together.

// clockCorrection moves all machine clocks forward. The zero value moves none.
type clockCorrection struct {
	before int // the number of a step
	by     time.Duration
}

// planCorrection returns the correction of a seed. Histories on a platform get none: until all POPs have followed, a
// write can wait in quarantine, and their promises about confirmed writes allow no such delay.
func (h *inventor) planCorrection(seed uint64) clockCorrection {
	if h.onPlatform {
		return clockCorrection{}
	}
	sizes := []time.Duration{time.Minute, time.Hour, 72 * time.Hour}
	n := int(seed / 2)
	size := sizes[(n+n/len(sizes))%len(sizes)] // by n alone, all meshes above the fanout limit would get the same
	return clockCorrection{before: historyLength - 1 - n%historyLength, by: size}
}

// correctClocksIfDue is called before each step.
func (h *inventor) correctClocksIfDue(step int) {
	if c := h.correction; c.by != 0 && c.before == step {
		h.t.Logf("all clocks are set forward by %v", c.by)
		h.clockStep.Store(int64(c.by))
	}
}

// joinAfterClocksWentBack takes the correction back, so that all writes since then are dated in the future. Then a POP
// joins, perhaps while another is off. It must never be ready without the guard, and must get all rows from a majority.
func (h *inventor) joinAfterClocksWentBack() {
	if h.correction.by == 0 {
		return
	}
	for len(h.rotation) > 0 { // no POP joins during a change of keys
		if h.rotateKeys(h.pops[0]) != nil {
			return
		}
		time.Sleep(3 * time.Second)
	}
	h.guardAndSetClocksBack(pick(h.random, h.pops))
	off := pick(h.random, h.pops)
	if h.random.IntN(2) == 0 {
		h.t.Logf("stop %s", off.name)
		off.stop()
	}
	peers := len(h.pops)
	h.join()
	next := h.pops[peers]
	next.expectGuarded(10 * time.Second)
	off.start()
	next.expectGuarded(10 * time.Second)
	if mayBeExpected := len(h.pops) + len(h.removed); 2*peers > mayBeExpected {
		h.settle()
	}
}

// machineTime is the clock of all machines.
func (m *virtualMesh) machineTime() time.Time {
	return time.Now().Add(time.Duration(m.skipped.Load() + m.clockStep.Add(m.stepPerReading.Load())))
}

// awaitClocks waits until mesh time has followed the correction. A dead POP counts with its last known clock. So if
// the live POPs are no majority, the dead ones are forgotten first, as the manual advises.
func (h *inventor) awaitClocks() {
	if h.correction.by != 0 && len(h.removed) >= len(h.pops) {
		for _, dead := range h.removed {
			h.t.Logf("forget %s: error %v", dead.name, h.pops[0].Parts.Mesh.Forget(h.t.Context(), dead.name))
		}
	}
	h.await(settleTimeout, h.checkClocks)
}

func (m *virtualMesh) checkClocks() (err error) {
	for _, p := range m.pops {
		err = errors.Join(err, p.checkClock())
	}
	return err
}

// checkClock returns an error unless mesh time at p is the time of the machines.
func (p *virtualPOP) checkClock() error {
	if lag := p.mesh.machineTime().Sub(p.meshTime()); lag.Abs() > 2*time.Second {
		return fmt.Errorf("mesh time at %s is %v behind the clocks", p.name, lag)
	}
	return nil
}
