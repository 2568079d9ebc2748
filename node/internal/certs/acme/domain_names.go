package acme

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/mesh"
	"golang.org/x/net/publicsuffix"
)

// A custom domain is a row of certs with one name that no service has. It gets its row when a visitor asks for the name,
// and the app of a site with the option on_demand_tls allows it. From then on it is ordered and shared like any other
// certificate, with these differences:
//
//   - Strangers and customers choose the names, so all that they can cause is limited (domain_questions.go, domain_wait.go).
//   - The app is asked again before each order, and first orders have a budget (domain_orders.go).
//   - There can be thousands, so a step visits only those that are due (domain_visits.go), and a key is decrypted for its
//     first handshake (domain_keys.go).
//   - Their faults are the customer's, and no warning (domain_status.go).
//
// This file decides which names can be custom domains.

// maxDomains is the number of custom domains in a mesh.
const maxDomains = 10_000

// serviceNames has the host names of the services. It is immutable.
type serviceNames struct {
	apps       map[string]string // by name or wildcard, without "*"
	sites      []*mesh.Service   // that ask their apps for custom domains
	registered map[string]bool   // the registered domains in which services order certificates; empty without sites

	servesAnyFile bool // a service with certificates from files takes every name
}

func newServiceNames(services []mesh.Service) *serviceNames {
	n := &serviceNames{apps: map[string]string{}, registered: map[string]bool{}}
	for i := range services {
		s := &services[i]
		if s.AsksForDomains() && len(s.Listen) > 0 {
			n.sites = append(n.sites, s)
		}
		if s.Mode == mesh.TLSTerminate && s.Cert == "" && slices.Contains(s.SNI, "*") {
			n.servesAnyFile = true
		}
		for _, name := range s.SNI {
			n.apps[name] = s.App
		}
	}
	delete(n.apps, "*")
	for i := 0; len(n.sites) > 0 && i < len(services); i++ {
		for _, name := range services[i].SNI {
			domain, err := publicsuffix.EffectiveTLDPlusOne(name)
			if err == nil && services[i].Cert == mesh.SourceACME {
				n.registered[domain] = true
			}
		}
	}
	return n
}

// appOf returns the app of a service that has a name, or a wildcard for it. It returns "" if there is none.
func (n *serviceNames) appOf(name string) string {
	if app := n.apps[name]; app != "" {
		return app
	}
	_, parent, _ := strings.Cut(name, ".")
	return n.apps["*."+parent]
}

// isDomainRow reports whether a row has the form of a custom domain. An earlier name of a service has it too.
func (n *serviceNames) isDomainRow(row *mesh.Cert) bool {
	return len(row.Names) == 1 && !isWildcard(row.Names[0]) && n.appOf(row.Names[0]) == ""
}

// refusal returns why no app is asked about a name, or "". The authority limits the certificates of a registered
// domain, so customers must not order a first one in those of the services. Renewals do not count there.
func (n *serviceNames) refusal(name string, certs mesh.Certs) string {
	if len(n.sites) == 0 {
		return "no site has --on-demand-tls"
	}
	_, addrErr := netip.ParseAddr(name)
	registered, err := publicsuffix.EffectiveTLDPlusOne(name)
	isName := mesh.IsHostname(name) && len(name) <= maxNameBytes && !strings.Contains(name, "_") && addrErr != nil
	switch {
	case !isName || err != nil:
		return "this is not a domain name such as shop.example.org"
	case n.appOf(name) != "":
		return "this name is reserved, because a service has it"
	case n.registered[registered] && !hasChain(certs.Get(name)):
		return fmt.Sprintf("this name is reserved: the services have hosts in %s, so only a service can have a name there", registered)
	}
	return ""
}

// hasChain reports whether a row, which may be nil, has a certificate.
func hasChain(row *mesh.Cert) bool { return row != nil && row.Chain != "" }

// maxNameBytes is the length of the longest name in DNS.
const maxNameBytes = 253

// neededDomain returns the certificate that the sites need for a custom domain.
func (n *serviceNames) neededDomain(name string) neededCert {
	needed := neededCert{names: []string{name}, isDomain: true}
	for _, site := range n.sites {
		needed.apps, needed.onPort443 = append(needed.apps, site.App), needed.onPort443 || listensAt443(site)
		needed.siteHost = site.Host()
	}
	return needed
}
