package acme

import (
	"crypto/x509"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/certs/certstore"
)

// neededCert is a certificate that a service needs.
type neededCert struct {
	names     []string // of the service, sorted and without "*"; they identify the row
	apps      []string
	onPort443 bool // the service listens at port 443, so the authority's TLS check reaches it

	covered []neededCert // of other services, which are not ordered because this wildcard serves them

	isDomain bool   // it is a custom domain, and apps are the sites that ask for those
	siteHost string // for a custom domain: the name at which its DNS record should point
}

// neededCerts returns the certificates that services need, each one once.
func neededCerts(snap *mesh.Snapshot) (list []neededCert) {
	positions := map[string]int{} // by the joined names
	for i := range snap.Services {
		s := &snap.Services[i]
		if s.Cert != mesh.SourceACME || s.Mode != mesh.TLSTerminate || len(s.Listen) == 0 {
			continue
		}
		names := slices.Compact(slices.Sorted(slices.Values(s.SNI)))
		if names = slices.DeleteFunc(names, func(name string) bool { return name == "*" }); len(names) == 0 {
			continue
		}
		at, isListed := positions[strings.Join(names, ",")]
		if !isListed {
			at, list = len(list), append(list, neededCert{names: names})
			positions[strings.Join(names, ",")] = at
		}
		list[at].apps = append(list[at].apps, s.App)
		list[at].onPort443 = list[at].onPort443 || listensAt443(s)
	}
	return list
}

func listensAt443(s *mesh.Service) bool {
	return slices.ContainsFunc(s.Listen, func(addr string) bool {
		_, port, _ := net.SplitHostPort(addr)
		return port == "443"
	})
}

// shareWildcards leaves out the certificates whose names a working wildcard of another service has. Their apps become
// apps of the wildcard.
func shareWildcards(all []neededCert, rows []mesh.Cert, now time.Time) []neededCert {
	var wildcards, others []neededCert
	for _, c := range all {
		if slices.ContainsFunc(c.names, isWildcard) {
			wildcards = append(wildcards, c)
		} else {
			others = append(others, c)
		}
	}
	for i := range wildcards {
		w := &wildcards[i]
		working := workingNames(w.names, rows, now)
		isCovered := func(c neededCert) bool {
			return !slices.ContainsFunc(c.names, func(name string) bool { return !hasName(working, name) })
		}
		for _, c := range others {
			if isCovered(c) {
				w.covered, w.apps = append(w.covered, c), append(w.apps, c.apps...)
			}
		}
		others = slices.DeleteFunc(others, isCovered)
	}
	needed := slices.Concat(wildcards, others)
	slices.SortFunc(needed, func(a, b neededCert) int { return strings.Compare(a.apps[0], b.apps[0]) })
	return needed
}

// workingNames returns those of a service's names that a valid certificate with one of its wildcards has. That can be
// the certificate of the service's earlier names. One that ends soon or is revoked does not count after a failed order.
func workingNames(names []string, rows []mesh.Cert, now time.Time) (working []string) {
	id := mesh.CertID(names)
	hasFailed := slices.ContainsFunc(rows, func(row mesh.Cert) bool { return row.ID == id && row.Problem != "" })
	isOwnWildcard := func(name string) bool { return isWildcard(name) && slices.Contains(names, name) }
	for _, row := range rows {
		if !slices.ContainsFunc(row.Names, isOwnWildcard) {
			continue
		}
		for _, chain := range []string{row.Chain, row.Orders.Previous} {
			leaf, err := parseLeaf(chain)
			if err != nil || !now.Before(leaf.NotAfter) {
				continue
			}
			needsReplacement := certstore.EndsSoon(leaf.NotBefore, leaf.NotAfter, now) || fingerprint(leaf) == row.Orders.RevokedKey
			if !hasFailed || !needsReplacement {
				working = append(working, leaf.DNSNames...)
			}
		}
	}
	return slices.DeleteFunc(working, func(name string) bool { return !slices.Contains(names, name) })
}

func isWildcard(name string) bool { return strings.HasPrefix(name, "*.") }

// covers reports whether a name of a certificate, which may be a wildcard, is good for another name.
func covers(pattern, name string) bool {
	_, parent, _ := strings.Cut(name, ".")
	return pattern == name || isWildcard(pattern) && pattern[2:] == parent
}

// missingNames returns the names for which a certificate is not good. leaf may be nil.
func missingNames(leaf *x509.Certificate, names []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		return leaf != nil && slices.ContainsFunc(leaf.DNSNames, func(pattern string) bool { return covers(pattern, name) })
	})
}

// withoutCovered returns the names that no wildcard among them covers. Let's Encrypt rejects an order with
// the others.
func withoutCovered(names []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		return slices.ContainsFunc(names, func(pattern string) bool { return pattern != name && covers(pattern, name) })
	})
}

// servedNames returns the names under which a certificate can serve the clients of any service.
func servedNames(leaf *x509.Certificate, snap *mesh.Snapshot) (names []string) {
	for i := range snap.Services {
		s := &snap.Services[i]
		if s.Mode != mesh.TLSTerminate {
			continue
		}
		for _, name := range s.SNI {
			for _, has := range leaf.DNSNames {
				if covers(has, name) {
					names = append(names, name)
				} else if covers(name, has) || name == "*" && s.Cert == mesh.SourceACME {
					names = append(names, has)
				}
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
