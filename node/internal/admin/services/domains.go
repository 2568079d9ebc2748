package services

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/force"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// This file has the rules for the option on_demand_tls.

// withAnyHost returns a patch that also adds the host *, if the service will need that for custom domains.
func withAnyHost(set api.ServicePatch, old mesh.Service) api.ServicePatch {
	path := *cmp.Or(set.OnDemandTLS, &old.OnDemandTLS)
	mayLackIt := set.OnDemandTLS != nil || set.SNI != nil
	hasHosts := set.SNI != nil || len(old.SNI) > 0
	if path == "" || path == "off" || !mayLackIt || !hasHosts {
		return set
	}
	if set.SNI != nil {
		set.SNI = new(withItem(*set.SNI, "*"))
	} else {
		set.AddSNI = new(withItem(*cmp.Or(set.AddSNI, new("")), "*"))
	}
	return set
}

// withItem returns a list with commas that has the item.
func withItem(list, item string) string {
	items := strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == ' ' })
	if slices.Contains(items, item) {
		return list
	}
	return strings.Join(append(items, item), ",")
}

// checkDomains returns an error if a service has the option, and lacks something that it needs.
func checkDomains(s *mesh.Service) error {
	var need string
	switch {
	case s.OnDemandTLS == "" || s.AsksForDomains():
		return nil
	case s.HTTP == "":
		need = "--website or --http, because the POP asks the app by HTTP"
	case s.Cert != mesh.SourceACME || s.Mode != mesh.TLSTerminate:
		need = "--cert acme"
	case s.Host() == "":
		need = "a host without *, which the POP names when it asks the app"
	default:
		need = `the host "*" beside the site's own hosts`
	}
	return &mesh.FieldError{Field: "on_demand_tls", Message: "needs " + need + "; to turn it off, use --on-demand-tls off"}
}

// CheckDomainRoutes returns an error if a change lets custom domains avoid the guard of a route.
func CheckDomainRoutes(old, service *mesh.Service, forced force.Flag) error {
	accepted := old.RoutesThatDomainsAvoid()
	for _, route := range service.RoutesThatDomainsAvoid() {
		if slices.Contains(accepted, route) {
			continue
		}
		atAllHosts := route
		atAllHosts.Host = ""
		remedy := fmt.Sprintf("; give the route only its path %s, or use --force if the app guards that path at other hosts", atAllHosts)
		refusal := &mesh.FieldError{Field: "routes", Message: fmt.Sprintf("the route %s names a host, so it would not apply at custom domains "+
			"(--on-demand-tls), and any customer could avoid it%s", route, remedy)}
		if err := forced.Lift(force.MarkRemedy(refusal, remedy)); err != nil {
			return err
		}
	}
	return nil
}
