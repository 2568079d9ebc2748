package escrow

import (
	"cmp"
	"time"
)

// Lease is the time for which a candidate waits for POPs that have not answered. A POP that is not
// in the roster counts as gone after the same time of silence.
const Lease = 10 * time.Second

// Term identifies the time of one POP as home of one backend. Messages of earlier terms have no
// effect.
type Term struct {
	N    uint64
	Life uint64 // incarnation of the home's process
	Home string
}

// Compare returns -1 if t is earlier than the other term, 0 if they are equal, and 1 if it is
// later.
func (t Term) Compare(other Term) int {
	return cmp.Or(cmp.Compare(t.N, other.N), cmp.Compare(t.Life, other.Life), cmp.Compare(t.Home, other.Home))
}

// Entry is the part of the ledger about one POP.
type Entry struct {
	Bound int64 // the most rights that it may have
	// Life is the incarnation of the process that Bound is for. A process that has restarted does
	// not know its term any more, and gets no rights from an entry for the one before.
	Life  uint64
	Voter uint64 // incarnation of its process as a voter; 0 if it is not a voter
}

// Ledger is one version of what a home has recorded. It must not be changed.
type Ledger struct {
	Term    Term
	Version uint64 // from 1; 0 if there is none
	Entries map[string]Entry
}

// isLaterThan reports whether l is of a later term, or a later version of the same term.
func (l Ledger) isLaterThan(other Ledger) bool {
	return cmp.Or(l.Term.Compare(other.Term), cmp.Compare(l.Version, other.Version)) > 0
}

// Claim is a message from a POP to a home.
type Claim struct {
	Backend string
	Term    Term   // the latest term that the POP knows
	Life    uint64 // incarnation of its process
	Seq     uint64 // increases with each claim of that process
	Grant   uint64 // Grant.Number of its rights, in this term
	Ack     uint64 // Grant.Seq of the latest grant it received in this term
	Held    int64  // its rights, plus connections that it has without one
	Want    int64  // rights that it wants to have in all; 0 if it asks for none
	Urgent  bool   // clients wait that have no other backend
	Version uint64 // of its copy of this term's ledger; 0 if it has none
	// If Version is 0:
	Kept   Ledger   // its copy of an earlier ledger
	Roster []string // the other members that it knows; if Version is not 0, only the silent ones
}

// Grant is a message from a home to a POP.
type Grant struct {
	Backend string
	Term    Term
	Seq     uint64           // increases with each grant in the term
	Life    uint64           // incarnation of the process that the rights are for
	Number  uint64           // of the rights, increases when they change; 0 if nothing has been granted
	Rights  int64            // all rights that the POP has now, not only new ones
	Limit   int64            // the hard limit that the home applies; 0 if it knows none
	Some    bool             // there are free rights
	Short   bool             // the limit is exceeded, or it is another POP's turn: give back the rights of connections that end
	Tight   bool             // other POPs wait: give back unused rights
	Version uint64           // of the ledger; 0 from a candidate
	Entries map[string]Entry // of the ledger; nil if the POP has that version
}

// Message is a Claim or a Grant, and the POP that it is for.
type Message struct {
	To    string
	Claim *Claim
	Grant *Grant
}

// Slots counts this POP's connections with one backend and its rights to them. Other goroutines
// open and close connections at the same time.
type Slots interface {
	// Spare returns the number of rights minus connections. It is negative if connections exceed
	// rights.
	Spare() int64
	// AddRights adds n rights. n may be negative.
	AddRights(n int64)
	// GiveBack removes up to n unused rights and returns how many it has removed.
	GiveBack(n int64) int64
	// Hold sets whether the rights of connections that end are withheld instead of used again.
	Hold(on bool)
	// Ended returns how many rights were withheld since the last call.
	Ended() int64
	// Offer sets whether the home has free rights.
	Offer(some bool)
}

// Demand describes this POP's need for connections with one backend.
type Demand struct {
	Backend string
	Limit   int64 // the backend's hard_limit; 0 if it has none
	Spare   int64 // unused rights to keep ready
	Waiting int64 // clients that wait for a right
	Urgent  bool  // they have no other backend
	Slots   Slots // another one than before only if that had no connections
}

// Mesh holds what this POP knows about the other POPs.
type Mesh struct {
	Roster []string          // all other members
	Alive  map[string]uint64 // those that are alive, with the incarnation of their process
	Met    bool              // Roster is complete, as far as this POP can know
}
