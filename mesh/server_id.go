package mesh

import "encoding/binary"

// This file gives a number to the server behind a backend, so that a connection can remember in eight bytes
// where it leads. The number changes when the backend moves. Processes of different versions compare it.

// ServerID returns the number of the server at which this POP reaches a backend. It is never 0.
func ServerID(b *Backend) uint64 { return ServerIDAt(b.Endpoint(), b.Through) }

// ServersDiffer reports whether this POP may reach different servers for two versions of a backend. Unlike their
// endpoints, it ignores which other POPs may connect.
func ServersDiffer(a, b *Backend) bool {
	return a.Addr != b.Addr || a.Transport != b.Transport || a.Through != b.Through
}

// ServerIDAt is ServerID for an endpoint. through is the POP that connects to it, or "" for this one.
func ServerIDAt(e Endpoint, through string) uint64 {
	ip := e.Addr.Addr().As16()
	id := mix(mix(mix(0, binary.BigEndian.Uint64(ip[:8])), binary.BigEndian.Uint64(ip[8:])), uint64(e.Addr.Port()))
	for _, c := range []byte(through) {
		id = mix(id, uint64(c))
	}
	return (id ^ e.Transport.Hash()) | 1
}

func mix(id, value uint64) uint64 {
	id = (id ^ value) * 0x9e3779b97f4a7c15
	return id ^ id>>32
}
