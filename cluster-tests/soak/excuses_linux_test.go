//go:build slow

package soak

import (
	"slices"
	"time"
)

// condition is a state of the mesh in which the manual promises less.
type condition string

// The comments name the subject of a period.
const (
	partition    condition = "a partition"                 // none; it lasts until the POPs have found each other
	stall        condition = "a stalled POP"               // the POP, which the nemesis or a busy machine has stopped
	dead         condition = "a dead POP"                  // the POP
	listedFailed condition = "a POP that counts as failed" // the POP
	lenderChange condition = "a new lender"                // the region in which a POP has ended, started or stalled
	fewerPOPs    condition = "shares among fewer POPs"     // none; leases need six POPs, so it lasts until the sixth is back
	sixthPOP     condition = "a sixth POP"                 // none; the POPs go from shares to leases, each when it hears of that POP
	upgrade      condition = "an upgrade"                  // none; it lasts until the old process has ended
	backendOut   condition = "a backend that is out"       // the backend, while it is unregistered or crashed, or its drain begins
	firstMembers condition = "first members at once"       // the room
	opening      condition = "a room opened in an upgrade" // the room, while its first member joins
)

// These times are from the manual.
const (
	stallTime  = 1500 * time.Millisecond // a POP that stalls for longer can exceed a limit
	lenderTime = 5 * time.Second         // POPs give a lender up after 1.5 s, and the next one is new for 3.5 s
	healTime   = 15 * time.Second        // a split room is whole again
	lateTime   = 3 * time.Second         // a binding travels in an upgrade
)

// sameMoment is the time in which two POPs may not know of each other's request: two of the longest round trips.
const sameMoment = 440 * time.Millisecond

type period struct {
	condition condition
	subject   string
	from, to  time.Time
}

type history []period

// count returns the number of periods that include a time, or have ended at most grace before it. With subjects, only
// their periods count.
func (h history) count(c condition, at time.Time, grace time.Duration, subjects ...string) (n int) {
	for _, p := range h {
		isMeant := p.condition == c && (len(subjects) == 0 || slices.Contains(subjects, p.subject))
		if isMeant && !at.Before(p.from) && !at.After(p.to.Add(grace)) {
			n++
		}
	}
	return n
}

// seconds returns for how many seconds since a time the condition has held.
func (h history) seconds(c condition, since time.Time) (n int) {
	for at := since; at.Before(time.Now()); at = at.Add(time.Second) {
		n += min(1, h.count(c, at, 0))
	}
	return n
}

// excuseLoad returns why a backend may have had these requests at once. See "How exact a limit is" in
// docs/reference/hard-limits.md. The limits are so low that a fifth, or a POP's equal share, is one slot.
func (h history) excuseLoad(b *backend, at time.Time, requests []*request) string {
	// The backend notices a close a little late.
	requests = slices.DeleteFunc(slices.Clone(requests), func(r *request) bool { return r.wasClosedBy(at.Add(stallTime)) })
	var pops []string
	for _, r := range requests {
		pops = append(pops, r.pops...)
	}
	askedAtOnce, lenders, upgrades := 0, 0, h.count(upgrade, at, 0)
	lacksSixthPOP := h.count(fewerPOPs, at, lenderTime) > 0
	if usesShares := !b.app.hasLeases || lacksSixthPOP; usesShares && haveComeAtOnce(requests, at) {
		askedAtOnce = 1
	}
	if b.app.hasLeases {
		lenders = h.count(lenderChange, at, lenderTime, b.region)
	}
	// A new process has never heard from a POP that the others still count.
	disagreeOnSize := h.count(sixthPOP, at, lenderTime) > 0 || lacksSixthPOP && upgrades > 0
	load, limit := len(requests), b.app.hard+askedAtOnce
	switch {
	case load <= b.app.hard:
		return "a connection that was closing"
	case load <= limit:
		return "POPs that ask at once"
	case load <= limit+lenders:
		return string(lenderChange)
	case load <= limit+lenders+upgrades:
		return string(upgrade)
	case load <= limit+lenders+upgrades+b.app.hard && b.app.hasLeases && disagreeOnSize:
		return string(sixthPOP)
	case load <= 2*(limit+lenders+upgrades) && h.count(partition, at, lenderTime) > 0:
		return string(partition)
	case h.count(stall, at, lenderTime, pops...) > 0:
		return string(stall)
	}
	return ""
}

// haveComeAtOnce reports whether two POPs have sent one of the requests each in the moment before a time.
func haveComeAtOnce(requests []*request, at time.Time) bool {
	pops := map[string]bool{}
	for _, r := range requests {
		if at.Sub(r.arrived) <= sameMoment {
			pops[r.picker] = true
		}
	}
	return len(pops) > 1
}

// excuseSplit returns why a room may have been split until a time. Each second needs a cause. See "When a room can
// split" in docs/reference/affinity-keys.md. The end or start of a POP is none. A member at an old process needs no
// rule of its own: that process ends within healTime of the cause that has moved the key.
func (h history) excuseSplit(room string, s *split, to time.Time) string {
	causeAt := func(at time.Time) condition {
		switch {
		case h.count(firstMembers, at, healTime, room) > 0:
			return firstMembers
		case h.count(opening, at, healTime, room) > 0 && h.count(upgrade, at, lateTime) > 0:
			return opening
		case h.count(backendOut, at, healTime, s.backends...) > 0:
			return backendOut
		case h.count(partition, at, healTime) > 0:
			return partition
		case h.count(stall, at, healTime, s.pops...) > 0:
			return stall
		}
		return ""
	}
	for at := to; at.After(s.since); at = at.Add(-time.Second) {
		if causeAt(at) == "" {
			return ""
		}
	}
	return string(causeAt(s.since))
}

// excuseStop returns why a stop command may have hit a job. See "When a backend stops" in docs/reference/sleep.md.
func (h history) excuseStop(job *request, at time.Time) string {
	for _, p := range h {
		if p.condition == dead && slices.Contains(job.pops, p.subject) && p.to.After(job.arrived) && p.from.Before(at) {
			return string(dead)
		}
	}
	if h.count(listedFailed, at, stallTime, job.pops...) > 0 {
		return string(listedFailed)
	}
	return ""
}
