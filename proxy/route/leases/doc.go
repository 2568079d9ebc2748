// Package leases keeps hard limits in a mesh whose POPs are too many to divide each limit among them.
//
//	x := leases.NewExchange(router)
//	messages, next := x.Renew(view, now) // again at next, and when x.Due() says so
//	x.Receive(peer, message, now)
//
//	lease.Want()    // a pick has chosen the backend
//	lease.Ceiling() // the connections that this POP may have with it
//	lease.Miss()    // a client has found the ceiling reached
//
// Each region of backends has one lender, a POP that all others find by the same hash (lenders.go). A POP tells it
// what it holds and needs (borrowing.go). The lender has a Ledger for each backend, and divides its limit (division.go).
//
// A lender needs no disk and no majority, because each Ask has the whole state of its POP. A new lender is unsure
// until all POPs have had time to tell it, and meanwhile lends only a fifth of a limit, or one slot.
// So messages can be lost, repeated and reordered, and a limit is exceeded by at most that much for each lender that is
// unsure at the same time. In a partition, each side has its own lender.
//
// A Scope decides which apps are leased, and keeps the limit while the POPs disagree about the size of the mesh.
//
// The package reads no clock and does no I/O.
package leases
