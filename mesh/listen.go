package mesh

import (
	"net/netip"
	"strconv"
	"strings"
	"time"
)

// Mode determines how the listeners of a service handle TLS.
type Mode string

const (
	TCP            Mode = "tcp"             // relay the bytes, whether they are TLS or not
	TLSPassthrough Mode = "tls-passthrough" // read the server name (SNI) and relay the encrypted bytes; the backend has the certificate
	TLSTerminate   Mode = "tls-terminate"   // decrypt with the POP's certificate and relay the decrypted bytes
)

// TLS reports whether clients must begin with a TLS handshake.
func (m Mode) TLS() bool { return m == TLSPassthrough || m == TLSTerminate }

// ProxyVersion is the version of the PROXY protocol header that a backend is sent.
type ProxyVersion uint8

const (
	ProxyOff ProxyVersion = iota
	ProxyV1
	ProxyV2
)

var proxyVersions = [...]string{"off", "v1", "v2"}

// proxyVersion is the type of the columns proxy_protocol.
var proxyVersion = oneOf(ProxyOff, ProxyV1, ProxyV2)

func (v ProxyVersion) String() string { return proxyVersions[v] }

// Local returns a header that names no client. For ProxyOff it is nil.
func (v ProxyVersion) Local() []byte {
	switch v {
	case ProxyV1:
		return []byte("PROXY UNKNOWN\r\n")
	case ProxyV2:
		return []byte("\r\n\r\n\x00\r\nQUIT\n\x20\x00\x00\x00")
	}
	return nil
}

// Limits for the values of a row of services.
const (
	maxListen  = 16  // number of addresses
	maxSNI     = 256 // number of names
	maxALPN    = 16  // number of protocols
	maxDNSName = 253 // bytes of a DNS name

	maxDuration = 365 * 24 * time.Hour // for time to live and idle timeouts
)

// parseListenAddr converts an address to listen on to the form that net.Listen takes. 443, :443,
// *:443, 0.0.0.0:443 and [::]:443 all become :443, which is every address of the machine. If s is
// invalid, problem says what is wrong.
func parseListenAddr(s string) (addr, problem string) {
	port := strings.TrimPrefix(strings.TrimPrefix(s, "*"), ":")
	if n, err := strconv.ParseUint(port, 10, 16); err == nil && n > 0 {
		return ":" + strconv.FormatUint(n, 10), ""
	}
	at, err := netip.ParseAddrPort(s)
	at = netip.AddrPortFrom(at.Addr().Unmap(), at.Port()) // ::ffff:0.0.0.0 is every address too
	if err != nil || at.Port() == 0 || at.Addr().IsMulticast() {
		return "", "is not a listen address: use a port from 1 to 65535, alone or after an IP address, such as 443, 192.0.2.1:443 or [2001:db8::1]:443"
	}
	if at.Addr().IsUnspecified() {
		return parseListenAddr(strconv.Itoa(int(at.Port())))
	}
	return at.String(), ""
}

// parseSNI converts a DNS name to lower case. Its first label may be *, and * alone matches every
// name. If s is invalid, problem says what is wrong.
func parseSNI(s string) (name, problem string) {
	name = strings.ToLower(strings.TrimSuffix(s, "."))
	if name == "*" {
		return name, ""
	}
	rest := strings.TrimPrefix(name, "*.")
	if _, err := netip.ParseAddr(rest); err == nil {
		return "", "is not a DNS name; to serve clients that dial an address, write * for any name"
	}
	if !IsHostname(rest) || len(name) > maxDNSName {
		return "", "is not a DNS name such as www.example.com, *.example.com, or * for any name; write non-ASCII names in Punycode"
	}
	return name, ""
}

// IsHostname reports whether s consists of DNS labels of lower-case letters, digits, hyphens and
// underscores. A dot at the end is not allowed.
func IsHostname(s string) bool {
	for label := range strings.SplitSeq(s, ".") {
		if label == "" || len(label) > 63 || label[0] == '-' || label[len(label)-1] == '-' {
			return false
		}
		if strings.ContainsFunc(label, func(r rune) bool {
			return !('a' <= r && r <= 'z' || '0' <= r && r <= '9' || r == '-' || r == '_')
		}) {
			return false
		}
	}
	return true
}

// parseALPN returns s. If it is no ALPN protocol, problem says so.
func parseALPN(s string) (name, problem string) {
	if len(s) > 255 || strings.ContainsFunc(s, isNotVisible) {
		return "", "is not an ALPN protocol such as h2 or http/1.1"
	}
	return s, ""
}

// IsLoopbackListener reports whether only programs on the POP's own machine can connect to a listen address.
func IsLoopbackListener(addr string) bool {
	at, err := netip.ParseAddrPort(addr)
	if err != nil {
		return strings.HasPrefix(addr, "localhost:") // the setting listen_addr allows this name
	}
	return at.Addr().IsLoopback()
}
