package node

import (
	"errors"
	"fmt"
	"strings"
	"time"
)

// The steps of TestHistories in which an old copy of a row outlasts the time in which all POPs confirm its removal.
// Each begins in a healthy mesh, and leaves the return of the copy to the faults of the next steps.

// removalSteps are the further steps of a history in which POPs keep the tombstones of removals.
var removalSteps = strings.Fields(`old-disk old-disk first-file long-absence long-absence clocks-back clocks-back clocks-back`)

// clocksAheadBy is more than purgeTime, so a delete from that time can be confirmed before its time has come.
const clocksAheadBy = purgeTime + checkTime

// removeDespiteCopy takes one of the removalSteps with a new backend, which the first POP removes and p has a copy of.
func (h *inventor) removeDespiteCopy(step string, p *virtualPOP) error {
	first := h.pops[0]
	hasLastingDisk := p != first && !p.isEphemeral()
	isPossible := map[string]bool{
		"old-disk":     hasLastingDisk && !h.isStrict, // an old disk has rights that were given back
		"first-file":   len(h.pops) < maxPOPs,
		"long-absence": hasLastingDisk,
		"clocks-back":  hasLastingDisk && !h.onPlatform && len(h.removed) == 0, // see planCorrection and awaitClocks
	}
	if !isPossible[step] || len(h.rotation) > 0 {
		return errSkipped
	}
	h.endFaults()
	id := h.newBackendID(first)
	h.must(first.create(id))
	h.settle()
	switch step {
	case "old-disk":
		h.restoreOldDisk(p, id)
	case "first-file":
		h.removeAndWait(id)
		h.joinWith(func(next *virtualPOP) { next.writeFirstFile(id) })
	case "long-absence":
		h.returnWithUpdate(p, id)
	case "clocks-back":
		h.removeWhileAhead(p, id)
	}
	return nil
}

// removeAndWait deletes a backend at the first POP, and waits until all expected POPs can have confirmed that.
func (h *inventor) removeAndWait(id string) {
	h.must(h.pops[0].delete(id))
	time.Sleep(purgeTime)
}

// editWhileOff stops p, and changes a backend in its file.
func (p *virtualPOP) editWhileOff(id string) {
	p.stop()
	p.execute(fmt.Sprintf("UPDATE backends SET weight = %d WHERE id = '%s'", staleWeight, id))
}

// restoreOldDisk starts p from a copy of its disk that has an edit without a record.
func (h *inventor) restoreOldDisk(p *virtualPOP, id string) {
	p.editWhileOff(id)
	old := p.copyDisk()
	h.weights[id] = staleWeight
	h.settle()
	h.removeAndWait(id)
	p.stop()
	p.dir = old
	p.start()
}

// returnWithUpdate starts p with an update, after the mesh has stopped waiting for it. Two days of silence do the same.
func (h *inventor) returnWithUpdate(p *virtualPOP, id string) {
	p.editWhileOff(id)
	h.await(settleTimeout, func() error { return h.pops[0].Parts.Mesh.Forget(h.t.Context(), p.name) })
	h.removeAndWait(id)
	p.start()
	h.await(settleTimeout, h.checkAllMet) // a forgotten POP would miss a change of keys
}

// removeWhileAhead deletes a backend while all clocks are ahead and p is off. So p gets the delete into its quarantine,
// unless a majority releases it, and the next steps write with earlier times.
func (h *inventor) removeWhileAhead(p *virtualPOP, id string) {
	h.await(settleTimeout, h.checkClocks)
	right := time.Duration(h.clockStep.Load())
	h.setClocks(right + clocksAheadBy)
	p.stop()
	h.must(h.pops[0].delete(id))
	h.aheadUntil = time.Now().Add(clocksAheadBy)
	time.Sleep(time.Second)
	h.clockStep.Store(int64(right))
	p.start()
	h.await(settleTimeout, h.checkClocks)
	if h.random.IntN(2) == 0 {
		time.Sleep(purgeTime - 30*time.Second)
		h.additions++
		h.must(h.pops[0].createWithWeight(id, 100*h.additions))
	}
}

func (h *inventor) checkAllMet() error {
	if !h.haveAllMet() {
		return errors.New("not all POPs know each other")
	}
	return nil
}
