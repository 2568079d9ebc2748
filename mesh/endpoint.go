package mesh

import (
	"net/netip"

	"github.com/edgeproxy/edgeproxy/internal/endpoint"
)

// Endpoint returns where the backend is and how it is reached. If two results differ, the connections and verdicts
// of one say nothing about the other.
func (b *Backend) Endpoint() endpoint.Endpoint {
	return endpoint.Endpoint{Addr: b.Addr, POP: b.At}
}

// RowEndpoint is like Endpoint, but is the same before and after a host name is resolved.
func (b *Backend) RowEndpoint() endpoint.Endpoint {
	e := b.Endpoint()
	if b.Host != "" {
		e.Unresolved, e.Addr = b.Host, netip.AddrPortFrom(netip.Addr{}, b.Addr.Port())
	}
	return e
}
