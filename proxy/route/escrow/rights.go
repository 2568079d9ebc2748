// Package escrow keeps the number of connections of all POPs with a backend within the backend's
// hard limit. A POP needs a right for each connection, and there are never more rights than the
// limit.
//
//	r := escrow.New("sa-1", life)
//	r.SetMesh(escrow.Mesh{Roster: others, Alive: lives, Met: true})
//	out := r.Tick(now, demands)           // four times a second
//	out = r.Ask(now, "web-1", 1, false)   // as soon as a client waits
//	out = r.Receive(now, from, message)   // each returns the messages to send
//
// For each backend, one POP is the home. It holds the free rights, grants them to POPs that claim
// them, and takes back those that are not used:
//
//	POP ── claim: rights that it has and wants, its version of the ledger ──▶ home
//	    ◀── grant: the rights that it has now, the ledger ───────────────────
//
// Each message has the complete state. Messages may be lost, repeated or reordered: a later one
// repeats what matters, and sequence numbers tell which is later.
//
// A home is fenced by its Term: each POP follows the latest term that it knows. The home's ledger
// records how many rights each POP may have. Some POPs, the voters, keep a copy, and the home
// grants only what the copies of most voters allow. So the next home finds an upper bound for every
// POP that does not answer.
//
//	none ── ranks first of the POPs alive, and no home is ──▶ candidate
//	candidate ── all POPs in the roster have claimed ───────▶ home
//	          ── most voters have, and a Lease has passed ──▶ home
//	both ── another POP has a later term ───────────────────▶ none
//
// What always holds:
//   - The rights of all POPs together never exceed the limit, whatever messages are lost, repeated
//     or reordered, whichever POPs fail, and however wrong POPs are about which others are alive.
//   - A POP that can reach no other keeps its rights and goes on using them. The home can grant them
//     to other POPs only when that POP answers again, has restarted, or is in no roster any more.
//     Time alone does not free them, because the POP may still be using them.
//   - A lower limit closes no connections. No new one opens until their number is below it.
//
// The package only computes. It does not choose backends, send messages, wait, or find out which
// POPs are alive.
package escrow

import (
	"hash/fnv"
	"io"
	"maps"
	"slices"
	"time"
)

// Rights holds this POP's rights to connections with all backends, and the state of those for
// which it is home. It is not safe for concurrent use.
type Rights struct {
	self        string
	incarnation uint64
	mesh        Mesh
	inRoster    map[string]bool // the set of Mesh.Roster
	silent      []string        // those of them that are not alive

	backends map[string]*backendState
	seq      uint64
	toSend   []Message
	toSelf   []Message // messages to this POP itself
}

const (
	maxBackends     = 1 << 16 // for which this POP keeps a state
	maxSelfMessages = 1000    // that one call of flush handles; the rest waits for the next call
)

// New returns the Rights of a new process of the POP self. Each process of a POP must have a greater
// incarnation than the ones before.
func New(self string, incarnation uint64) *Rights {
	return &Rights{self: self, incarnation: incarnation, inRoster: map[string]bool{}, backends: map[string]*backendState{}}
}

// SetMesh sets which POPs there are. The caller must not change m afterwards.
func (r *Rights) SetMesh(m Mesh) {
	r.mesh, r.silent = m, nil
	clear(r.inRoster)
	for _, name := range m.Roster {
		r.inRoster[name] = true
		if _, isAlive := m.Alive[name]; !isAlive {
			r.silent = append(r.silent, name)
		}
	}
}

// Tick sets what this POP needs of each backend, does what is due, and returns the messages to
// send. A backend that is not in demands has no limit.
func (r *Rights) Tick(now time.Time, demands []Demand) []Message {
	seen := make(map[string]bool, len(demands))
	for _, d := range demands {
		seen[d.Backend] = true
		if b := r.getOrCreate(d); b != nil {
			b.setDemand(d)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(r.backends)) {
		b := r.backends[id]
		if !seen[id] {
			b.setDemand(Demand{Backend: id, Slots: b.Slots})
		}
		b.tick(now)
		if since := b.updateIdleSince(now); !since.IsZero() && now.Sub(since) > forgetAfter {
			delete(r.backends, id)
		}
	}
	return r.flush(now)
}

// Ask sets how many clients wait for a right to the backend, and whether they have no other
// backend (urgent). It returns the messages to send: none if Tick has not seen the backend yet.
func (r *Rights) Ask(now time.Time, backend string, waiting int64, urgent bool) []Message {
	b := r.backends[backend]
	if b == nil {
		return nil
	}
	b.Waiting, b.Urgent = waiting, urgent
	b.sendClaim(now)
	return r.flush(now)
}

// getOrCreate returns the state of a backend, or nil if there are maxBackends others.
func (r *Rights) getOrCreate(d Demand) *backendState {
	b := r.backends[d.Backend]
	if b == nil && len(r.backends) < maxBackends {
		b = &backendState{parent: r, id: d.Backend, Demand: d}
		r.backends[d.Backend] = b
	}
	return b
}

// Receive applies a message from another POP and returns the messages to send. It ignores
// messages about backends that it does not know: the sender repeats them.
func (r *Rights) Receive(now time.Time, from string, m Message) []Message {
	r.handle(now, from, m)
	return r.flush(now)
}

func (r *Rights) handle(now time.Time, from string, m Message) {
	switch {
	case m.Claim != nil:
		if b := r.backends[m.Claim.Backend]; b != nil {
			b.handleClaim(from, m.Claim, now)
		}
	case m.Grant != nil:
		if b := r.backends[m.Grant.Backend]; b != nil {
			b.handleGrant(from, m.Grant, now)
		}
	}
}

func (r *Rights) enqueue(m Message) {
	if m.To == r.self {
		r.toSelf = append(r.toSelf, m)
	} else {
		r.toSend = append(r.toSend, m)
	}
}

// flush handles the messages of this POP to itself and returns those to other POPs.
func (r *Rights) flush(now time.Time) []Message {
	for n := 0; n < maxSelfMessages && len(r.toSelf) > 0; n++ {
		m := r.toSelf[0]
		r.toSelf = r.toSelf[1:]
		r.handle(now, r.self, m)
	}
	messages := r.toSend
	r.toSend = nil
	return messages
}

// Home returns the backend's home as far as this POP knows, or "", and the number of rights that
// this POP has.
func (r *Rights) Home(backend string) (home string, rights int64) {
	b := r.backends[backend]
	if b == nil {
		return "", 0
	}
	return b.term.Home, b.rights
}

// HasHome reports whether a POP that is alive grants rights to the backend. A candidate does not yet.
func (r *Rights) HasHome(backend string) bool {
	b := r.backends[backend]
	return b != nil && b.ledgerVersion() > 0 && r.isHomeAlive(b.term)
}

// isHomeAlive reports whether the process that started the term is alive, as far as this POP
// knows.
func (r *Rights) isHomeAlive(t Term) bool {
	if t.N == 0 {
		return false
	}
	if t.Home == r.self {
		return t.Life == r.incarnation
	}
	return r.inRoster[t.Home] && r.mesh.Alive[t.Home] == t.Life
}

// hasHomeRestarted reports whether the POP that started the term is known to have restarted since.
func (r *Rights) hasHomeRestarted(t Term) bool {
	if t.Home == r.self {
		return t.Life != r.incarnation
	}
	return r.mesh.Alive[t.Home] > t.Life
}

// ranksFirst reports whether this POP has the highest rank for the backend among those that are
// alive. This is rendezvous hashing: if a POP fails, only the backends that it was home of get
// another home.
func (r *Rights) ranksFirst(backend string) bool {
	self := rank(backend, r.self)
	for name := range r.mesh.Alive {
		if other := rank(backend, name); r.inRoster[name] && (other > self || other == self && name > r.self) {
			return false
		}
	}
	return true
}

func rank(backend, pop string) uint64 {
	h := fnv.New64a()
	io.WriteString(h, backend)
	h.Write([]byte{0})
	io.WriteString(h, pop)
	x := h.Sum64() // its last bytes are poorly mixed, so this is the finalizer of SplitMix64
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
