//go:build slow

package soak

import (
	"slices"
	"time"
)

// This file has all that the soak allows. Each rule quotes the sentence of docs/internals/design.md on which it rests.
// A rule returns the name of its allowance, or "" if the case is forbidden.

// The allowances, as the table at the end names them.
const (
	bySide       = "each side of a partition"
	byFrozenSide = "a frozen POP as a side"
	byLender     = "a change of lender"
	byUpgraded   = "a change of lender, by its upgrade"
	byPartition  = "a partition"
	byOldRow     = "a POP with a backend's old state"
	byDeadPOP    = "a dead POP"
	byAbsentPOP  = "a POP that is dead, stopped or frozen"
	byCutOffPOP  = "a POP that is cut off"
	byOutage     = "an outage of the app"
)

const (
	// countTime is how long the connections of an unreachable POP still count: 10 s from its last message, which can be 2 s old.
	countTime = 8 * time.Second
	// mergeTime is the time in which the sides find each other after a partition.
	mergeTime = 10 * time.Second
	// lenderTime is how long a change of lender takes. POPs give a lender up after 1.5 s, and the next one is new for 3.5 s.
	lenderTime = 5 * time.Second
	// newsTime is the time in which all POPs learn of a connection, a changed row or a killed backend.
	newsTime = time.Second
)

// allowLoad judges the requests that a backend had at once. The last of them has just arrived.
//
//	"The connections of an unreachable POP stop counting after 10 s, so in a partition, each side can use the whole limit."
//	"Each change of the lender can exceed the limit by a fifth."
func (h history) allowLoad(b *backend, requests []*request) string {
	newest := requests[len(requests)-1]
	cuts := h.cutsAt(newest.arrived)
	side := cuts.sideOf(newest.picker)
	load := 0
	for _, r := range requests {
		if slices.Contains(side, r.picker) || cuts.stillCounts(r, newest) {
			load++
		}
	}
	changes := h.lenderChanges(b, newest.arrived)
	fifth := max(b.app.hard/5, 1) // a slot cannot be divided
	switch {
	case load > b.app.hard+fifth*len(changes):
		return ""
	case load > b.app.hard && changes.has(upgraded):
		return byUpgraded
	case load > b.app.hard:
		return byLender
	case cuts.has(cut):
		return bySide
	}
	return byFrozenSide
}

// stillCounts reports whether the POP of the newest request must count r, which is on another side of these cuts.
// It must if it has heard of r, and the cuts are too young for that news to expire.
func (h history) stillCounts(r, newest *request) bool {
	began := slices.MinFunc(h, func(a, b period) int { return a.from.Compare(b.from) }).from
	return r.arrived.Before(began.Add(-newsTime)) && newest.arrived.Before(began.Add(countTime))
}

// lenderChanges returns the events that have just given a backend's slots another lender.
func (h history) lenderChanges(b *backend, at time.Time) (changes history) {
	if !b.app.hasLeases {
		return nil
	}
	for _, name := range lendersOf(b.region) {
		changes = slices.Concat(changes, h.find(cameOrWent, at, lenderTime, name), h.find(upgraded, at, lenderTime, name))
		if nextMayLend := h.holds(away, at, lenderTime, name) || len(h.cutsAt(at).sideOf(name)) < len(popNames); !nextMayLend {
			break
		}
	}
	return changes
}

// allowSplit judges a room that was split until a time. Each second of that needs an allowance.
//
//	"Both sides of a partition serve."
//	"Another POP may still use the old row." A POP with a full disk "serves from its snapshot".
func (h history) allowSplit(s *split, to time.Time) string {
	allowanceAt := func(at time.Time) string {
		switch {
		case !h.cutsAt(at).areOnOneSide(s.pops):
			return byPartition
		case h.holds(backendChange, at, newsTime, s.backends...), h.missesChange(s, at):
			return byOldRow
		}
		return ""
	}
	for at := to; at.After(s.since); at = at.Add(-time.Second) {
		if allowanceAt(at) == "" {
			return ""
		}
	}
	return allowanceAt(s.since)
}

// missesChange reports whether one of a room's backends has changed since the disk of one of its POPs has been full.
func (h history) missesChange(s *split, at time.Time) bool {
	return slices.ContainsFunc(h.find(fullDisk, at, 0, s.pops...), func(disk period) bool {
		return h.holds(backendChange, at, at.Sub(disk.from), s.backends...)
	})
}

// allowStop judges a stop command that has hit a job.
//
//	"A backend sleeps only if no live POP uses it, and its POP hears most of the mesh."
func (h history) allowStop(job *request, at time.Time) string {
	if h.holds(dead, at, at.Sub(job.arrived), job.pops...) {
		return byDeadPOP
	}
	cuts := h.cutsAt(at)
	isInMinority := func(pop string) bool { return 2*len(cuts.sideOf(pop)) < len(popNames) }
	if slices.ContainsFunc(job.pops, isInMinority) {
		return byCutOffPOP
	}
	return ""
}

// allowFallback judges a request that the fallback has served in the place of a backend.
//
//	"A POP dies or is cut off: backends that only it reaches are down."
func (h history) allowFallback(b *backend, r *request) string {
	switch {
	case h.holds(backendOut, r.arrived, newsTime, b.ID):
		return byOutage
	case !h.cutsAt(r.arrived).areOnOneSide(popNames): // the agent may be on another side
		return byPartition
	}
	return ""
}

// allowLostClient judges a client that has got no response from a POP between two times.
//
//	"A dead POP's connections are lost", but "open connections outlast an upgrade".
func (h history) allowLostClient(pop string, sent, failed time.Time) string {
	if h.holds(away, failed, failed.Sub(sent), pop) {
		return byAbsentPOP
	}
	return ""
}
