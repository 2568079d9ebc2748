package mesh

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/mesh/httproute"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
)

// This file has the option on_demand_tls. With it, a site also serves custom domains: names that no service has, and that
// its app allows. Package acme asks the app, and orders their certificates.

// maxAskPath is the longest value of the option, in bytes.
const maxAskPath = 512

var onDemandTLS = schema.Column{Name: "on_demand_tls", Flag: "on-demand-tls", IsNew: true, Default: "off",
	Help:  "with cert acme, order a certificate for each custom domain that the app allows at this `path`, such as /domains/allow",
	Field: field(convert(anyText, "a path of up to 512 bytes", parseAskPath), func(s *Service) *string { return &s.OnDemandTLS })}

func parseAskPath(text string) (string, error) {
	path := strings.TrimSpace(text)
	_, err := url.ParseRequestURI(path)
	switch {
	case path == "" || path == "off":
		return "", nil
	case strings.Contains(path, "://"): // not quoted, because it may have a password
		return "", errors.New("this is a URL: give only its path, such as /domains/allow, because the POP asks the site's own backends")
	case len(path) > maxAskPath:
		return "", fmt.Errorf("the path has %d bytes, but the limit is %d", len(path), maxAskPath)
	case err != nil || path[0] != '/' || strings.ContainsFunc(path, func(r rune) bool { return r <= ' ' || r > '~' || r == '#' }):
		return "", fmt.Errorf("%q is not a path such as /domains/allow", clip(path))
	}
	return path, nil
}

// ServesDomains reports whether the service's clients can get the certificate of a custom domain. That stays so without
// the option, until those certificates expire.
func (s *Service) ServesDomains() bool {
	return s.Mode == TLSTerminate && s.Cert == SourceACME && slices.Contains(s.SNI, "*")
}

// AsksForDomains reports whether the option on_demand_tls is set, and the service has all that it needs.
func (s *Service) AsksForDomains() bool {
	return s.OnDemandTLS != "" && s.HTTP != "" && s.ServesDomains() && s.Host() != ""
}

// HasName reports whether a name in lower case is one of the service's, or matches one of its wildcards other than "*".
func (s *Service) HasName(name string) bool {
	return slices.ContainsFunc(s.SNI, func(own string) bool { return httproute.Pattern{Host: own}.HasHost(name) })
}

// IsDomain reports whether a client that has reached the service by this name, in lower case, visits a custom domain.
func (s *Service) IsDomain(name string) bool {
	return s.OnDemandTLS != "" && name != "" && !s.HasName(name)
}

// RoutesThatDomainsAvoid returns the routes that guard a path only at the site's own hosts. A visitor of a custom domain
// would reach that path of the same app without the guard.
func (s *Service) RoutesThatDomainsAvoid() (avoided []httproute.Pattern) {
	if s.OnDemandTLS == "" {
		return nil
	}
	table := httproute.NewTable(s.Routes)
	for _, r := range s.Routes {
		host := strings.Replace(r.Host, "*", "any", 1)
		isOfOwnHost := r.Host != "" && (s.HasName(host) || slices.ContainsFunc(s.SNI, r.HasHost))
		if !isOfOwnHost || !r.Has(httproute.Limits) || s.guardsAtAllHosts(r) {
			continue
		}
		isOpen := func(path string) bool {
			own, atDomain := table.Match(host, path), table.Match("domain.invalid", path)
			reachesApp := atDomain.Status == 0 && atDomain.Redirect == ""
			leadsElsewhere := own.Status == 0 && cmp.Or(own.To, s.App) != cmp.Or(atDomain.To, s.App)
			return reachesApp && !leadsElsewhere
		}
		if slices.ContainsFunc(s.samplesIn(r.Pattern), isOpen) {
			avoided = append(avoided, r.Pattern)
		}
	}
	return avoided
}

// samplesIn returns paths that a pattern takes: its own, and those of each route without a host that is inside it.
func (s *Service) samplesIn(p httproute.Pattern) []string {
	p.Host = ""
	paths := []string{p.Sample(), p.SampleBelow()}
	for _, r := range s.Routes {
		if r.Host == "" && p.Contains(r.Pattern) {
			paths = append(paths, r.Sample(), r.SampleBelow())
		}
	}
	return paths
}

// guardsAtAllHosts reports whether a route without a host has the path of r, and all its guards.
func (s *Service) guardsAtAllHosts(r httproute.Route) bool {
	r.Host = ""
	i := slices.IndexFunc(s.Routes, func(other httproute.Route) bool { return other.Pattern == r.Pattern })
	if i < 0 {
		return false
	}
	for name, values := range r.Settings {
		if httproute.Guards(name, r.Value(name)) && !slices.Equal(values, s.Routes[i].Settings[name]) {
			return false
		}
	}
	return s.Routes[i].Value("except") == "" || slices.Equal(s.Routes[i].Settings["except"], r.Settings["except"])
}
