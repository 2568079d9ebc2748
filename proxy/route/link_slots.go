package route

import (
	"slices"

	"github.com/edgeproxy/edgeproxy/proxy/route/linkslots"
)

// The POP of a backend keeps its hard limit for TCP clients. A linkslots.Count counts, and this file applies that to picks.

// LinkSlots returns the slots that TCP clients of other POPs hold, if the backend belongs to this POP.
func (s *Slot) LinkSlots() *linkslots.Count { return &s.ensureUsage().linkSlots }

// FullAnswer returns the last answer "full" from the backend's POP.
func (s *Slot) FullAnswer() *linkslots.Answer { return &s.ensureUsage().fullAnswer }

// AdmitLink takes a slot for a TCP client of another POP; count.Release gives it back. If mayRefuse is set and the
// backend is at its hard limit, it takes none and returns false. count is nil if there is no such backend.
func (l *limits) AdmitLink(id string, mayRefuse bool) (count *linkslots.Count, ok bool) {
	b, s := l.table.Load().Snapshot.Backends.Get(id), l.slots.find(id)
	if b == nil || s == nil {
		return nil, true
	}
	count = s.LinkSlots()
	if !mayRefuse || b.HardLimit == 0 || s.strict {
		count.Take()
		return count, true
	}
	return count, count.Admit(b.HardLimit, s.Connections)
}

// askPOPs prepares the last attempt of a TCP client in a mesh without shares, and reports whether there is one. Reported
// counts can be seconds old there, so the attempt ignores them, and takes only backends whose POP knows better.
func (o *pickOptions) askPOPs(q *Query) bool {
	hasShares := o.shares.Peers() > 0
	if !q.IsTCP || o.alone || hasShares || o.slots.strict {
		return false
	}
	o.alone, o.retention = true, 0
	o.asksPOPs = true
	return true
}

// wasAnsweredFull reports whether the client must leave the target out, because its POP has refused a client.
func (o *pickOptions) wasAnsweredFull(t *Target) bool {
	return t.Slot.readUsage().fullAnswer.Applies(o.client.fullSince, o.now)
}

// lostToLink reports whether a client of a link has taken the slot that a pick has just reserved.
func (t *Target) lostToLink() bool {
	return t.Slot.readUsage().linkSlots.Exceeds(t.hardLimit, t.Slot.Connections())
}

// SetOlderAdmits records whether the counts of an older process are not final: it still admits clients, or has not reported yet.
func (s *Slots) SetOlderAdmits(admits bool) { s.olderAdmits.Store(admits) }

// AwaitsOlder reports whether a TCP client should wait, because this POP keeps the hard limit of one of its backends
// and the older process still admits clients.
func (l *limits) AwaitsOlder(q Query) bool {
	if !l.slots.orEmpty().olderAdmits.Load() || l.slots.strict {
		return false
	}
	t := l.table.forClient(q)
	isKeptHere := func(target *Target) bool {
		return target.isCountedAtPOP && target.hardLimit > 0 && target.Backend.Through == ""
	}
	return slices.ContainsFunc(t.servingApps(q), func(app string) bool {
		q.App = app
		return t.backendsFor(q).hasTarget(isKeptHere)
	})
}
