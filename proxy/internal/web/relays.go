package web

import (
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
)

// This file handles relays that hide their visitors behind their own address, which an app or a route may trust.

// unknownVisitorCause explains a refusal by the app in the log of requests.
var unknownVisitorCause = "the app was told the client address " + httpmsg.UnknownVisitor.String() +
	", because the request names a visitor, and its relay is not in trusted_forwarders"

// comesByUnknownRelay reports whether a local relay outside trusted_forwarders has sent the request for a visitor.
// It must be called before the POP adds its own headers.
func (x *inbound) comesByUnknownRelay() bool {
	client, h := x.route.Client.Addr(), x.request.Header
	if x.route.Client == x.client.peer {
		return httpmsg.IsLocalRelay(client, h) && !x.settings.Forwards(client)
	}
	// A trusted forwarder has named the client, and may have added the other headers itself.
	isVisitor := func(item string) bool {
		addr := forwardedAddr(item)
		return addr != client && !x.settings.Forwards(addr)
	}
	return client.IsLoopback() && !x.settings.Forwards(client) && slices.ContainsFunc(httpmsg.ListItems(h, "X-Forwarded-For"), isVisitor)
}

// clientForApp returns the client that the app is told, in each header. The POP's own rules and logs use route.Client.
func (x *inbound) clientForApp() netip.AddrPort {
	if x.isVisitorUnknown {
		return netip.AddrPortFrom(httpmsg.UnknownVisitor, x.route.Client.Port())
	}
	return x.route.Client
}

// lacksProxyHeader reports whether a load balancer has named the visitor neither in a PROXY header nor as a trusted forwarder.
func (x *inbound) lacksProxyHeader() bool {
	return x.client.LacksProxyHeader && !x.settings.Forwards(x.client.peer.Addr())
}

// RelaySighting is a recent request of a relay. It is zero if there was none.
type RelaySighting struct {
	Addr netip.Addr
	At   time.Time
}

// lastRelay holds the RelaySighting of a site.
type lastRelay struct{ sighting atomic.Pointer[RelaySighting] }

// note records a request. It skips those within a second of the recorded one, so that a busy relay causes few allocations.
func (l *lastRelay) note(addr netip.Addr, now time.Time) {
	if last := l.sighting.Load(); last == nil || now.Sub(last.At) >= time.Second {
		l.sighting.Store(&RelaySighting{addr, now})
	}
}

// unlessTrusted returns the sighting, or zero if its relay is now in trusted_forwarders.
func (l *lastRelay) unlessTrusted(s *Settings) RelaySighting {
	if last := l.sighting.Load(); last != nil && !s.Forwards(last.Addr) {
		return *last
	}
	return RelaySighting{}
}
