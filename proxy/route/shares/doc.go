// Package shares keeps hard limits in a small mesh, by dividing each limit among the POPs. docs/internals/shares.md explains it.
//
//	x.Ceiling(share, backend, now) // the connections that this POP may have without asking
//	share.Miss()                   // a client has found the ceiling reached, so this POP claims more
//
//	x.Learn(peer, report, now) // for each report of another POP
//
//	d := x.Begin(view, now)  // before each report of this POP; the Division does one round
//	d.Add(backend)           // for each backend that is in use or among d.Wanted
//	d.Claim(loads, queued)
//	d.SetCeilings()          // or d.Send, if the report is sent
//
// Each POP may take an equal share of a backend's free slots (share.go). A POP that needs more puts a claim into its reports
// (claims.go). The other POPs lower their ceilings and answer with their counts, and then the claim is settled (answers.go).
// If the claims exceed the limit, every POP divides it by the same rule (divide.go). All versions must keep that rule,
// or a mesh of two versions can exceed the limit.
//
// Three more rules make a POP take less than that: after a peer has just opened connections (rises.go), while clients of a
// peer wait (waits.go), and while a peer has a ticket (turns.go). With regional queues, a POP can leave its share to another one (homes.go).
//
// The package reads no clock and does no I/O.
package shares
