package api

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/internal/clientset"
	"github.com/edgeproxy/edgeproxy/internal/rawurl"
	"github.com/edgeproxy/edgeproxy/internal/routes"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// Routes are the settings of a service's routes by path, such as {"/api": {"to": "api", "strip": true}}.
// docs/reference/routes.md lists the settings.
type Routes = map[string]map[string]any

// hideSecrets removes hashes and the values of request headers from services, unless the request may change them.
func hideSecrets(r *http.Request, services []Service) {
	if t, limited := r.Context().Value(tokenKey{}).(Token); limited && t.Role != RoleAdmin {
		for i := range services {
			services[i].Routes = routes.ForPeople(services[i].Routes).Map()
		}
	}
}

// ExplainURL is POP.Explain for a client that asks for a URL. It adds the routes that apply.
func ExplainURL(ctx context.Context, pop POP, client netip.Addr, address string) (e route.Explanation, err error) {
	if c, isRemote := pop.(*Client); isRemote { // only the POP itself has the whole routes
		return call[route.Explanation](ctx, c, http.MethodGet, "/api/v1/explain", url.Values{"client": {client.String()}, "url": {address}}, nil)
	}
	u, err := url.Parse(address)
	if err != nil || u.Scheme != "https" && u.Scheme != "http" || u.Host == "" {
		return e, &mesh.FieldError{Field: "url", Message: fmt.Sprintf("%.80q is not a URL such as https://www.example.com/api", address)}
	}
	services, err := pop.Services(ctx)
	if err != nil {
		return e, err
	}
	host := strings.TrimSuffix(strings.ToLower(u.Hostname()), ".")
	s, found := serviceAt(services, u, host)
	if !found {
		return e, NotFound("web site", u.Scheme+"://"+u.Host+`; "edgeproxy service list" lists the names and ports`)
	}
	list, err := routes.FromMap(s.Routes)
	if err == nil {
		e, err = pop.Explain(ctx, client, s.App)
	}
	if err != nil || e.Reason == route.ReasonDenied {
		return e, err
	}
	var d routes.Decision
	path, query, _ := strings.Cut(rawurl.Target(u), "?")
	if len(list) > 0 {
		d = routes.NewTable(list).Match(host, path)
	}
	if pops := e.POPs; d.To != "" {
		e, err = pop.Explain(ctx, client, d.To)
		e.POPs = pops
	}
	for _, r := range d.Routes() {
		e.Routes = append(e.Routes, r.WithoutSecrets().String())
	}
	if i := slices.IndexFunc(services, func(t Service) bool { return t.App == d.To }); i >= 0 && isInMaintenance(services[i], client, e.Country) {
		s = services[i]
	}
	if e.Answer = ownAnswer(s, &d, client, e.Country, query); e.Answer != "" {
		e.Chosen, e.Candidates = "", []route.Candidate{}
	} else if e.Path = path; d.Strip {
		e.Path = cmp.Or(d.Rest, "/")
	}
	return e, err
}

// serviceAt returns the HTTP service that serves a URL, or redirects it to HTTPS.
func serviceAt(all []Service, u *url.URL, host string) (Service, bool) {
	port := cmp.Or(u.Port(), map[string]string{"https": "443", "http": "80"}[u.Scheme])
	_, domain, _ := strings.Cut(host, ".")
	for _, name := range []string{"", host, "*." + domain, "*"} { // a service without TLS takes every host
		for _, s := range all {
			listens := slices.ContainsFunc(s.Listen, func(addr string) bool { return strings.HasSuffix(addr, ":"+port) })
			if s.HTTP != "" && (name == "" && len(s.SNI) == 0 && listens || slices.Contains(s.SNI, name) && (listens || port == "80")) {
				return s, true
			}
		}
	}
	return Service{}, false
}

// ownAnswer describes what the POP answers by itself, or returns "" if a backend gets the request.
func ownAnswer(s Service, d *routes.Decision, client netip.Addr, country, query string) string {
	switch {
	case isInMaintenance(s, client, country):
		return "503, because " + s.App + " is in maintenance"
	case d.Ambiguous:
		return "400, because apps can read this path in two ways"
	case !d.Allows(client, country):
		return "403, because a route does not allow this client"
	case d.Redirect != "":
		return "a redirect to " + d.Location(query)
	case d.Status != 0:
		return fmt.Sprint("the status ", d.Status)
	}
	return ""
}

func isInMaintenance(s Service, client netip.Addr, country string) bool {
	return s.Maintenance && !clientset.MustParse(s.MaintenanceExcept).Contains(client, country)
}
