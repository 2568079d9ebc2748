package mesh

import (
	"fmt"
	"net/netip"
	"strings"

	"github.com/edgeproxy/edgeproxy/mesh/schema"
)

// Endpoint returns where the backend is and how it is reached. If two results differ, the connections and verdicts
// of one say nothing about the other.
func (b *Backend) Endpoint() Endpoint {
	return Endpoint{Addr: b.Addr, POP: b.At, Transport: b.Transport}
}

// RowEndpoint is like Endpoint, but is the same before and after a host name is resolved.
func (b *Backend) RowEndpoint() Endpoint {
	e := b.Endpoint()
	if b.Host != "" {
		e.Unresolved, e.Addr = b.Host, netip.AddrPortFrom(netip.Addr{}, b.Addr.Port())
	}
	return e
}

// IsOnLoopback reports whether the backend has a loopback address, or a usual name for one, which need not be resolved yet.
func (b *Backend) IsOnLoopback() bool {
	name := strings.TrimSuffix(b.Host, ".")
	return b.Addr.Addr().IsLoopback() || strings.HasSuffix(name, ".localhost") || name == "localhost.localdomain" || name == "ip6-localhost"
}

var tlsOptions = []schema.Column{
	{Name: "restrict_tls_name", Flag: "tls-name", Help: "with https://, the `name` for SNI, the certificate and the header Host", Default: "that of the address",
		Field: tlsField(convert(anyName, "a host name", parseTLSName), func(s *TransportSpec) *string { return &s.Name })},
	{Name: "restrict_trust", Flag: "trust", Help: "with https://, what to trust: the certificates in a PEM `file`, sha256:FINGERPRINT, or any", Default: "the public authorities",
		Field: tlsField(convert(anyText, "up to 8 KB of PEM text, a fingerprint, or any", ParseTrust), func(s *TransportSpec) *string { return &s.Trust })},
}

// tlsField connects an option to a field of a backend's transport. A backend without TLS ignores it.
func tlsField(t valueType[string], of func(*TransportSpec) *string) schema.Field {
	f := setter(t, func(b *Backend, value string) {
		if spec := b.Transport.Spec(); spec.TLS {
			*of(&spec) = value
			b.Transport = spec.Transport()
		}
	})
	f.Show = func(from any) any { return *of(new(from.(*Backend).Transport.Spec())) }
	return f
}

func parseTLSName(s string) (string, error) {
	name := strings.ToLower(strings.TrimSpace(s))
	if name != "" && !isHostName(name) {
		return "", fmt.Errorf("%q is not a host name, such as erp.example.com", clip(s))
	}
	return name, nil
}

// CheckTLS returns a *FieldError if the backend has TLS, and its PROXY header or the mode of its service forbids that.
// s may be nil.
func (b *Backend) CheckTLS(s *Service) error {
	switch {
	case !b.Transport.IsTLS():
	case s != nil && s.Mode == TLSPassthrough:
		return &FieldError{Field: "ip", Message: "the service " + s.App + " passes the TLS of its clients through, so https:// would encrypt it twice; give the backend's address as host:port"}
	case b.ProxyOut != ProxyOff:
		return &FieldError{Field: "proxy_protocol", Message: "a backend with https:// cannot get a PROXY header; give the backend --proxy-protocol off"}
	}
	return nil
}

// checkTLSBackends adds the errors of CheckTLS to Problems, and takes the PROXY header from the backends with TLS.
func (s *Snapshot) checkTLSBackends(all parsedBackends) {
	for _, b := range all {
		if b.Transport.IsTLS() && !b.Deleted {
			service, _ := s.BackendService(b.App)
			s.addProblems(backends.Name, b.ID, true, b.CheckTLS(service))
			b.ProxyOut = ProxyOff
		}
	}
}
