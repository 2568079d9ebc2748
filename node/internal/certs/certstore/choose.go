package certstore

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"
)

// index finds certificates by name. It is immutable.
type index struct {
	all      []*certificate // sorted by file
	exact    map[string][]*certificate
	wildcard map[string][]*certificate // by the part after the asterisk, such as ".example.com"

	withAddresses []*certificate // the valid ones that have IP addresses
}

// newIndex returns an index of the active certificates. For each name, valid certificates come
// first, then those with ECDSA keys, then those that expire last. A spare certificate is only there
// for the names that no valid one has. An expired one gives way to a valid wildcard.
func newIndex(pairs []*pair) *index {
	x := &index{exact: map[string][]*certificate{}, wildcard: map[string][]*certificate{}}
	ranked := slices.DeleteFunc(slices.Clone(pairs), func(p *pair) bool { return p.active == nil })
	slices.SortFunc(ranked, func(a, b *pair) int {
		return cmp.Or(compareBools(!a.valid, !b.valid), compareBools(a.spareFor != nil, b.spareFor != nil), compareBools(!a.active.isECDSA(), !b.active.isECDSA()),
			b.active.cert.Leaf.NotAfter.Compare(a.active.cert.Leaf.NotAfter), strings.Compare(a.file, b.file))
	})
	valid := map[string]bool{} // names and wildcards
	for _, p := range ranked {
		names := p.active.cert.Leaf.DNSNames
		if p.spareFor != nil {
			names = slices.DeleteFunc(slices.Clone(p.spareFor), func(name string) bool { return valid[name] || valid[wildcardOf(name)] })
			if len(names) == 0 {
				continue
			}
		}
		x.all = append(x.all, p.active)
		if p.valid && len(p.active.cert.Leaf.IPAddresses) > 0 {
			x.withAddresses = append(x.withAddresses, p.active)
		}
		for _, name := range names {
			name = normalize(name)
			valid[name] = valid[name] || p.valid
			if rest, ok := strings.CutPrefix(name, "*"); ok {
				x.wildcard[rest] = append(x.wildcard[rest], p.active)
			} else if p.valid || !valid[wildcardOf(name)] {
				x.exact[name] = append(x.exact[name], p.active)
			}
		}
	}
	slices.SortStableFunc(x.all, func(a, b *certificate) int { return strings.Compare(a.file, b.file) })
	return x
}

// wildcardOf returns the wildcard that matches a name.
func wildcardOf(name string) string {
	_, parent, _ := strings.Cut(name, ".")
	return "*." + parent
}

// compareBools orders false before true.
func compareBools(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}

// isECDSA reports whether the key is an ECDSA key. Signing with it takes a tenth of the time of
// RSA. Ed25519 is faster still but comes later, because few clients support it.
func (c *certificate) isECDSA() bool {
	_, ok := c.cert.Leaf.PublicKey.(*ecdsa.PublicKey)
	return ok
}

// normalize returns a name in lower case without a dot at the end, or "" for an IP address.
func normalize(name string) string {
	if _, err := netip.ParseAddr(name); err == nil {
		return ""
	}
	return strings.ToLower(strings.TrimSuffix(name, "."))
}

// Has reports whether there is a certificate for a service's name, which may be a pattern.
func (s *Store) Has(name string) bool {
	_, ok := s.Until(name)
	return ok
}

// Until returns when the certificate for a service's name expires. The name may be a pattern. It
// returns false if there is no certificate.
func (s *Store) Until(name string) (end time.Time, ok bool) {
	for _, certs := range s.index.Load().forService(normalize(name)) {
		if len(certs) > 0 {
			return certs[0].cert.Leaf.NotAfter, true
		}
	}
	return end, false
}

// Leaf returns the best certificate for a host name in lower case, or nil.
func (s *Store) Leaf(name string) *x509.Certificate {
	exact, wildcard := s.index.Load().byName(name)
	for _, certs := range [][]*certificate{exact, wildcard} {
		if len(certs) > 0 {
			return certs[0].cert.Leaf
		}
	}
	return nil
}

// GetCertificate chooses the certificate for a handshake. It prefers an exact match for the name
// that the client requests to a wildcard, and among equals one whose algorithm the client
// supports. If the client requests no name, it tries the certificates for IP addresses, and then the
// names of the service in order. If they include "*" or are empty, it then takes any certificate. If
// there is no certificate, it returns nil and no error, and crypto/tls sends the alert unrecognized_name.
func (s *Store) GetCertificate(hello *tls.ClientHelloInfo, names []string) (*tls.Certificate, error) {
	x := s.index.Load()
	if name := normalize(hello.ServerName); name != "" {
		exact, wildcard := x.byName(name)
		return firstSupported(hello, exact, wildcard), nil
	}
	if c := firstSupported(hello, x.byAddress(hello.Conn)...); c != nil {
		return c, nil
	}
	for _, name := range names {
		if name == "*" {
			continue
		}
		if c := firstSupported(hello, x.forService(normalize(name))...); c != nil {
			return c, nil
		}
	}
	if len(names) == 0 || slices.Contains(names, "*") {
		return firstSupported(hello, x.all), nil
	}
	return nil, nil
}

// byName returns the certificates that contain the name, and those with a wildcard that matches it.
func (x *index) byName(name string) (exact, wildcard []*certificate) {
	if dot := strings.IndexByte(name, '.'); dot > 0 {
		wildcard = x.wildcard[name[dot:]]
	}
	return x.exact[name], wildcard
}

// byAddress returns the certificates with the local address of conn, and then those that have only addresses.
// Behind NAT, a client has visited another address than the local one. conn may be nil.
func (x *index) byAddress(conn net.Conn) [][]*certificate {
	var local net.IP
	if conn != nil {
		if addr, ok := conn.LocalAddr().(*net.TCPAddr); ok {
			local = addr.IP
		}
	}
	var exact, nameless []*certificate
	for _, c := range x.withAddresses {
		if slices.ContainsFunc(c.cert.Leaf.IPAddresses, local.Equal) {
			exact = append(exact, c)
		} else if len(c.cert.Leaf.DNSNames) == 0 {
			nameless = append(nameless, c)
		}
	}
	return [][]*certificate{exact, nameless}
}

// forService returns certificates for a service's name, which may be a pattern, best matches first.
func (x *index) forService(name string) [][]*certificate {
	suffix, ok := strings.CutPrefix(name, "*")
	if !ok {
		exact, wildcard := x.byName(name)
		return [][]*certificate{exact, wildcard}
	}
	if suffix == "" {
		return [][]*certificate{x.all}
	}
	var matching []*certificate
	for _, c := range x.all {
		for _, n := range c.cert.Leaf.DNSNames {
			if n = normalize(n); len(n) > len(suffix) && strings.IndexByte(n, '.') == len(n)-len(suffix) && strings.HasSuffix(n, suffix) {
				matching = append(matching, c)
				break
			}
		}
	}
	return [][]*certificate{x.wildcard[suffix], matching}
}

// firstSupported returns the first certificate that the client supports. If it supports none, the
// first of all is returned, and the handshake fails with an error that says what is missing.
func firstSupported(hello *tls.ClientHelloInfo, lists ...[]*certificate) *tls.Certificate {
	var first *tls.Certificate
	for _, list := range lists {
		for _, c := range list {
			if hello.SupportsCertificate(&c.cert) == nil {
				return &c.cert
			}
			if first == nil {
				first = &c.cert
			}
		}
	}
	return first
}
