// Package endpoint says where a backend is and how it is reached, in one comparable value.
//
//	if b.Endpoint() != old.Endpoint() { /* its connections and verdicts are about another server */ }
//
// Package mesh reads endpoints from rows, and package dialer connects to them.
package endpoint

import "net/netip"

// Endpoint is where a backend is and how it is reached.
type Endpoint struct {
	Addr       netip.AddrPort
	Unresolved string // a host name in the place of Addr's IP address; see mesh.Backend.RowEndpoint
	POP        string // the only POP that reaches it; "": every POP does
}
