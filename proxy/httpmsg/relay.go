package httpmsg

import (
	"net/http"
	"net/netip"
	"slices"
)

// This file has the headers in which a relay, such as a tunnel, a proxy or a CDN, names its visitor.

// UnknownVisitor is the address that an app sees for the visitor of a relay that the POP does not trust. It differs
// from OwnClient, which owners may exempt from their rules or hide in their logs.
var UnknownVisitor = netip.MustParseAddr("192.88.99.253")

var (
	// cdnClaims come only from CDNs and their tunnels, whose visitors are strangers.
	cdnClaims = []string{"True-Client-Ip", "Cf-Connecting-Ip", "Fastly-Client-Ip", "Fly-Client-Ip"}
	// addressClaims are the headers that libraries prefer to X-Forwarded-For. Not all are among cache.AddressHeaders: the
	// others count as logins, because an app may respond by them without saying so in Vary.
	addressClaims = slices.Concat(cdnClaims, []string{"Client-Ip", "X-Client-Ip", "X-Cluster-Client-Ip"})
	// visitorHeaders are all headers that name a visitor.
	visitorHeaders = slices.Concat([]string{"X-Forwarded-For", "X-Real-Ip", "Forwarded"}, addressClaims)
)

// ClaimsAddress reports whether an app may take a header for the client's address, in the place of X-Forwarded-For.
func ClaimsAddress(name string) bool {
	return slices.ContainsFunc(addressClaims, func(claim string) bool { return SameName(name, claim) })
}

// ClaimsSecondAddress reports whether an app may take a header for one of those in which Cloudflare names a visitor's
// address of the other IP version.
func ClaimsSecondAddress(name string) bool {
	return SameName(name, "Cf-Connecting-Ipv6") || SameName(name, "Cf-Pseudo-Ipv4")
}

// IsLocalRelay reports whether a peer whose address an app may trust has sent the header h for a visitor. From a private
// address only the headers of CDNs count, because office proxies send the others for clients that are private too.
func IsLocalRelay(peer netip.Addr, h http.Header) bool {
	has := func(name string) bool { return h[name] != nil }
	if peer.IsLoopback() {
		return slices.ContainsFunc(visitorHeaders, has)
	}
	return peer.IsPrivate() && slices.ContainsFunc(cdnClaims, has)
}
