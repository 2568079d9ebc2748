package httpmsg

import "net/netip"

// This file has the marks of the HTTP requests that a POP sends for no particular visitor: those of its
// cache and those of its prober.

// CheckHeader marks a request of the prober. A POP removes it from the requests of visitors.
const CheckHeader = "Edgeproxy-Check"

// OwnUserAgent is the user agent of the prober and of health checks.
const OwnUserAgent = "edgeproxy-health"

// OwnClient is the address that an app sees. Its network is out of use (RFC 7526). An app may trust the POP's own
// address, and some libraries count those for documentation as private.
var OwnClient = netip.MustParseAddrPort("192.88.99.254:65535")
