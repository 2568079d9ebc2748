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

	"github.com/edgeproxy/edgeproxy/internal/fileheader"
	"github.com/edgeproxy/edgeproxy/internal/routes"
	"github.com/edgeproxy/edgeproxy/internal/text/rawurl"
	"github.com/edgeproxy/edgeproxy/internal/ways"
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
	snap := ways.FromAPI(services)
	matches := ways.NewListeners(snap.Services).ForURL(u)
	i := slices.IndexFunc(matches, func(m ways.Match) bool { return m.Service.HTTP != "" })
	if i < 0 {
		return e, NotFound("web site", u.Scheme+"://"+u.Host+`; "edgeproxy service list" lists the names and ports`)
	}
	site := matches[i]
	e, err = explainAtSite(ctx, pop, client, u, snap, site.Service)
	for _, other := range matches {
		if other.Service != site.Service {
			e.Conditions = append(e.Conditions, fmt.Sprintf("This holds at %s. At %s, the service %s gets the request.", site.Addr, other.Addr, other.Service.App))
		}
	}
	return e, err
}

// explainAtSite is ExplainURL for a request that reaches the service s.
func explainAtSite(ctx context.Context, pop POP, client netip.Addr, u *url.URL, snap *mesh.Snapshot, s *mesh.Service) (e route.Explanation, err error) {
	if e, err = pop.Explain(ctx, client, s.App); err != nil || e.Reason == route.ReasonDenied {
		return e, err
	}
	if u.Scheme == "http" && len(s.SNI) > 0 && !s.ServePlain {
		return withAnswer(e, "a redirect to HTTPS"), nil
	}
	path, query, _ := strings.Cut(rawurl.Target(u), "?")
	way, d := ways.Find(snap, s, ways.Host(u), path)
	if pops := e.POPs; d.To != "" {
		e, err = pop.Explain(ctx, client, d.To)
		e.POPs = pops
	}
	if err != nil || e.Reason == route.ReasonDenied {
		return e, err
	}
	for _, app := range d.OtherTargets {
		other, err := pop.Explain(ctx, client, cmp.Or(app, s.App))
		if err != nil {
			return e, err
		}
		d.Ambiguous = d.Ambiguous || other.Reason == route.ReasonDenied || ways.IsClosed(snap, s, app, client, e.Country)
	}
	for _, r := range d.Routes() {
		e.Routes = append(e.Routes, r.WithoutSecrets().String())
	}
	if answer := ownAnswer(&e, &d, client, ways.Maintenance(snap, s, way.Target), query); answer != "" {
		return withAnswer(e, answer), nil
	}
	if way.Target.Private {
		return withAnswer(e, "503, because "+way.Apps[0].Cause), nil
	}
	if e.Path = path; d.Strip {
		e.Path = d.AppPath()
	}
	if d.OtherApp() != "" {
		e.Conditions = append(e.Conditions, "If the file is missing, or the method is neither GET nor HEAD, the app "+d.IfMissing+" gets the request.")
	} else if d.IfMissing != "" {
		e.Conditions = append(e.Conditions, "If the file is missing, "+d.Root()+d.IfMissing[1:]+" is served if it exists.")
	}
	if ways.Options(s, way.Target).AffinityCookie {
		e.Conditions = append(e.Conditions, "A browser with the affinity cookie keeps its backend.")
	}
	if b, err := pop.Backend(ctx, e.Chosen); err == nil && b.PHP != "" { // it fails if no backend was chosen
		e.Conditions = append(e.Conditions, phpConditions(routes.NewTable(s.Routes), &d, ways.Host(u), path, b)...)
	} else if err == nil && b.Files != "" {
		e.Conditions = append(e.Conditions, fileConditions(routes.NewTable(s.Routes), &d, ways.Host(u), path, b.SPA)...)
	} else if err == nil {
		e.Conditions = append(e.Conditions, describeEndpoint(b, &d)...)
	}
	return e, nil
}

// phpConditions returns sentences for explain: where the scripts run, and the refusals that depend on the chosen file.
func phpConditions(table *routes.Table, d *routes.Decision, host, path string, b Backend) []string {
	all := []string{fmt.Sprintf("php-fpm at %s runs the scripts of %s, and /index.php if the path names no file.", b.PHP, b.Files)}
	for _, file := range []string{fileheader.IndexScript, fileheader.IndexPage, fileheader.FrontScript} {
		switch guard := new(table.MatchImplied(host, path, file, d)).Guard(); {
		case guard == routes.Guard{}:
		case file == fileheader.FrontScript:
			all = append(all, fmt.Sprintf("The route of %s %s.", file, guard))
		case strings.HasSuffix(path, "/") && (path != d.Root() || file == fileheader.IndexPage):
			all = append(all, fmt.Sprintf("If %s exists, its route %s.", path+file, guard))
		}
	}
	return all
}

// fileConditions describes the refusals that depend on which file a directory sends for a path.
func fileConditions(table *routes.Table, d *routes.Decision, host, path string, isSPA bool) (all []string) {
	add := func(format, file string) {
		if guard := new(table.MatchFile(host, file, d)).Guard(); guard != (routes.Guard{}) && guard != d.Guard() {
			all = append(all, fmt.Sprintf(format, file, guard))
		}
	}
	if strings.HasSuffix(path, "/") {
		add("If %s exists, its route %s.", path+"index.html")
	} else {
		add("If only %s exists, its route %s.", path+".html")
	}
	if page := d.OtherPage(); page != "" {
		add("The route of %s %s.", d.Root()+page[1:])
	} else if isSPA && d.IfMissing == "" && d.Rewrite == "" && path != d.Root() {
		add("If the file is missing, --spa leads to %s, which %s.", d.Root()+"index.html")
	}
	return all
}

// withAnswer returns the explanation of an answer of the POP's own, without the choice of a backend.
func withAnswer(e route.Explanation, answer string) route.Explanation {
	e.Answer, e.Chosen, e.Candidates, e.Panic, e.Split, e.Overflow = answer, "", []route.Candidate{}, false, "", ""
	return e
}

// ownAnswer describes the answer of the POP, or returns "" if a backend gets the request. It adds the refusals that
// depend on the request to e.Conditions.
func ownAnswer(e *route.Explanation, d *routes.Decision, client netip.Addr, closed []routes.Maintenance, query string) string {
	if !client.IsUnspecified() {
		d = d.For(client, e.Country)
	}
	why, app := d.Refusal(client, e.Country, closed)
	if why == routes.Denied && client.IsUnspecified() { // no client was named
		e.Conditions = []string{"Clients that a route does not allow get 403; give an IP address to check one."}
		why, app = d.WithoutAllows().Refusal(client, e.Country, closed)
	}
	switch why {
	case routes.InMaintenance:
		return "503, because " + app + " is in maintenance"
	case routes.Ambiguous:
		e.Routes = nil // they are those of only one reading
		return "400, because apps can read this path in two ways"
	case routes.Denied:
		return "403, because a route does not allow this client"
	case routes.NeedsPassword:
		e.Conditions = append(e.Conditions, "Requests without the password of a user get 401.")
	}
	if len(d.Limits) > 0 {
		e.Conditions = append(e.Conditions, `A client that is beyond the rate limit or banned gets 429; "edgeproxy client list --limited" lists them.`)
	}
	switch {
	case d.Redirect != "":
		return "a redirect to " + d.Location(query)
	case d.Status != 0:
		return fmt.Sprint("the status ", d.Status)
	}
	return ""
}
