package proxy

import (
	"crypto/tls"
	"net"
	"net/netip"
	"strings"

	"github.com/edgeproxy/edgeproxy/mesh"
	proxyproto "github.com/pires/go-proxyproto"
)

// maxBackendHeader is an upper bound for a PROXY header with two addresses, a name (at
// most 253 bytes), a protocol (at most 255) and the framing of version 2.
const maxBackendHeader = 1 << 10

// backendHeader returns the PROXY header that the backend receives before the client's
// bytes: the client's address and the address that it connected to. Version 2 also has
// the name that a TLS client asked for (PP2_TYPE_AUTHORITY) and, if the proxy
// terminates TLS, the negotiated protocol (PP2_TYPE_ALPN) and version (PP2_TYPE_SSL).
func (c *connInfo) backendHeader(v mesh.ProxyVersion, local netip.AddrPort) []byte {
	if c.local.IsValid() {
		local = c.local
	}
	h := proxyproto.HeaderProxyFromAddrs(byte(v), net.TCPAddrFromAddrPort(withoutZone(c.peer)), net.TCPAddrFromAddrPort(withoutZone(local)))
	if v == mesh.ProxyV2 && c.hello != nil {
		var tlvs []proxyproto.TLV
		for _, t := range [...]struct {
			kind  proxyproto.PP2Type
			value string
		}{{proxyproto.PP2_TYPE_AUTHORITY, c.hello.name}, {proxyproto.PP2_TYPE_ALPN, c.hello.alpn}} {
			if t.value != "" {
				tlvs = append(tlvs, proxyproto.TLV{Type: t.kind, Value: []byte(t.value)})
			}
		}
		if c.hello.version != 0 {
			tlvs = append(tlvs, sslTLV(c.hello.version))
		}
		_ = h.SetTLVs(tlvs) // fails only above 65,535 bytes
	}
	b, err := h.Format()
	if err != nil { // the addresses are invalid, but the backend expects a header
		return v.Local()
	}
	return b
}

// sslTLV says that the client has used this version of TLS, and has shown no certificate.
func sslTLV(version uint16) proxyproto.TLV {
	const clientSSL, notVerified = 1, 1
	name := strings.Replace(tls.VersionName(version), " ", "v", 1) // TLSv1.3, as in OpenSSL
	value := []byte{clientSSL, 0, 0, 0, notVerified, byte(proxyproto.PP2_SUBTYPE_SSL_VERSION), 0, byte(len(name))}
	return proxyproto.TLV{Type: proxyproto.PP2_TYPE_SSL, Value: append(value, name...)}
}

func withoutZone(a netip.AddrPort) netip.AddrPort {
	return netip.AddrPortFrom(a.Addr().WithZone(""), a.Port())
}
