// Package anycast makes this machine reachable at addresses that several machines share.
//
//	a, err := anycast.OpenLocalRoutes([]netip.Addr{addr})
//	err = a.Announce()  // once a second, while clients should come
//	err = a.Withdraw()
//
// A local route makes the kernel accept connections to the address. The address itself is on the
// interface edgeproxy0 with a lifetime of a few seconds, and a BGP speaker on this machine (BIRD, FRR)
// announces the addresses that it finds there. If the process dies, the kernel removes the address, and
// the route stays.
//
// An Announcer calls Announce while package steering says that clients should come (announcer.go).
package anycast
