package admin

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// explainer is an Admin, or a Running.
type explainer interface {
	api.POP
	snapshot() *mesh.Snapshot
	ExplainFile(backend, path string, rules *httproute.Decision) []string
	explainProxyHeader(client netip.Addr) []string
	explainIdentity(client netip.Addr, app string, h http.Header) []string
}

func (a *Admin) snapshot() *mesh.Snapshot { return a.router.Snapshot() }

// ExplainURL implements api.POP.
func (a *Admin) ExplainURL(ctx context.Context, client netip.Addr, address string, details api.RequestDetails) (route.Explanation, error) {
	return explainURL(ctx, a, client, address, details)
}

// explainURL implements POP.ExplainURL.
func explainURL(ctx context.Context, pop explainer, client netip.Addr, address string, details api.RequestDetails) (e route.Explanation, err error) {
	u, err := url.Parse(address)
	if err != nil || u.Scheme != "https" && u.Scheme != "http" || u.Host == "" {
		return e, &mesh.FieldError{Field: "url", Message: fmt.Sprintf("%.80q is not a URL such as https://www.example.com/api", address)}
	}
	snap := pop.snapshot()
	matches := dispatch.ListenersOf(snap).ForURL(u)
	i := slices.IndexFunc(matches, func(m dispatch.Match) bool { return m.Service.HTTP != "" })
	if i < 0 {
		return e, api.NotFound("web site", u.Scheme+"://"+u.Host+`; "edgeproxy service list" lists the names and ports`)
	}
	site := matches[i]
	e, err = explainAtSite(ctx, pop, client, u, snap, site.Service, details)
	if u.Scheme == "http" && len(site.Service.SNI) > 0 && site.Service.ServePlain {
		e.Conditions = append(e.Conditions, pop.explainProxyHeader(client)...)
	}
	if host := dispatch.Host(u); u.Scheme == "https" && isCustomDomain(site.Service, host) {
		e.Conditions = append(e.Conditions, `This is a custom domain, which is served only if it has a certificate: "edgeproxy cert list `+shellescape.Quote(host)+`".`)
	}
	for _, other := range matches {
		if other.Service != site.Service {
			e.Conditions = append(e.Conditions, fmt.Sprintf("This applies at %s. At %s, the service %s gets the request.", site.Addr, other.Addr, other.Service.App))
		}
	}
	return e, err
}

// isCustomDomain reports whether a site needs the certificate of a custom domain for a host, also after the option is turned off.
func isCustomDomain(site *mesh.Service, host string) bool {
	_, err := netip.ParseAddr(host)
	return err != nil && site.ServesDomains() && !site.HasName(host)
}

// explainAtSite is explainURL for a request that reaches the service s.
func explainAtSite(ctx context.Context, pop explainer, client netip.Addr, u *url.URL, snap *mesh.Snapshot, s *mesh.Service, details api.RequestDetails) (e route.Explanation, err error) {
	if e, err = pop.Explain(ctx, client, s.App); err != nil || e.Reason == route.ReasonDenied {
		return e, err
	}
	if u.Scheme == "http" && len(s.SNI) > 0 && !s.ServePlain {
		return withAnswer(e, "a redirect to HTTPS"), nil
	}
	path, query, _ := strings.Cut(httpmsg.RawTarget(u), "?")
	way, d := dispatch.Find(snap, s, dispatch.Host(u), path)
	identity := pop.explainIdentity(client, cmp.Or(d.To, s.App), details.Header)
	details = detailsAt(details, u, way.Target, &d)
	if d.To != "" || details.KeyHash != 0 || details.Method != "" {
		pops := e.POPs
		e, err = pop.ExplainRequest(ctx, client, cmp.Or(d.To, s.App), details)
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
		d.Ambiguous = d.Ambiguous || other.Reason == route.ReasonDenied || dispatch.IsClosed(snap, s, app, client, admittingCountry(&e))
	}
	for _, r := range d.Routes() {
		e.Routes = append(e.Routes, r.WithoutSecrets().String())
	}
	if answer := ownAnswer(&e, &d, client, dispatch.Maintenance(snap, s, way.Target), query); answer != "" {
		e.Match, e.MatchedApp = "", "" // routes come before the rules
		return withAnswer(e, answer), nil
	}
	if snap.Closed[way.Target.App] != "" {
		return withAnswer(e, "503, because "+way.Apps[0].Cause), nil
	}
	if e.Answer != "" { // the app of a rule is in maintenance
		return withAnswer(e, e.Answer), nil
	}
	e.Path, e.Conditions = path, append(e.Conditions, identity...)
	if d.Strip {
		e.Path = d.AppPath()
	}
	if d.OtherApp() != "" {
		e.Conditions = append(e.Conditions, "If the file is missing, or the method is neither GET nor HEAD, the app "+d.IfMissing+" gets the request.")
	} else if d.IfMissing != "" {
		e.Conditions = append(e.Conditions, "If the file is missing, "+d.Root()+d.IfMissing[1:]+" is served if it exists.")
	}
	if dispatch.Options(s, way.Target).AffinityCookie && details.KeyHash == 0 && e.Match == "" {
		e.Conditions = append(e.Conditions, "A browser with the affinity cookie keeps its backend.")
	}
	for _, next := range way.Replays(snap) {
		e.Conditions = append(e.Conditions, describeReplay(next))
	}
	request := explainedRequest{httproute.NewTable(s.Routes), &d, dispatch.Host(u), path}
	if b, err := pop.Backend(ctx, e.Chosen); err == nil && b.PHP != "" { // it fails if no backend was chosen
		e.Conditions = append(e.Conditions, request.phpConditions(b)...)
		e.Conditions = append(e.Conditions, pop.ExplainFile(b.ID, e.Path, &d)...)
	} else if err == nil && b.Files != "" {
		e.Conditions = append(e.Conditions, request.fileConditions(b.SPA)...)
	} else if err == nil {
		e.Conditions = append(e.Conditions, describeEndpoint(b, &d)...)
	}
	return e, nil
}

// describeReplay says what happens if the app sends the request on by a way.
func describeReplay(w dispatch.Way) string {
	result := "that app gets the request; --app " + w.Target.App + " explains its client rules and backends"
	if len(w.Open()) == 0 {
		result = "the request fails, because " + w.Apps[0].Cause
	}
	return fmt.Sprintf("If the app responds with Fly-Replay: app=%s, %s.", w.Target.App, result)
}

// explainedRequest is a request that has passed its own routes.
type explainedRequest struct {
	table      *httproute.Table
	rules      *httproute.Decision
	host, path string
}

// describe returns a sentence for each further restriction of a served file. format takes its path and the restriction.
func (r explainedRequest) describe(format string, served httproute.Served) (all []string) {
	d, file := r.table.MatchServed(r.host, r.path, served, r.rules), served.Path(r.path, r.rules)
	if guard := d.Guard(); guard != (httproute.Guard{}) && guard != r.rules.Guard() {
		all = append(all, fmt.Sprintf(format, file, guard))
	}
	if len(d.Limits) > 0 && !slices.Equal(d.Limits, r.rules.Limits) {
		all = append(all, fmt.Sprintf(format, file, "has a rate limit"))
	}
	return all
}

// phpConditions says where the scripts run, and describes the refusals that depend on the chosen file.
func (r explainedRequest) phpConditions(b api.Backend) []string {
	front := cmp.Or(r.rules.FrontScript(), "/index.php")
	all := []string{fmt.Sprintf("php-fpm at %s runs the scripts of %s, and %s if the path names no file.", b.PHP, b.Files, front)}
	if strings.HasSuffix(r.path, "/") {
		if r.path != r.rules.Root() {
			all = append(all, r.describe("If %s exists, its route %s.", httproute.Served{Choice: httproute.IndexScript})...)
		}
		all = append(all, r.describe("If %s exists, its route %s.", httproute.Served{Choice: httproute.IndexPage})...)
	}
	choice := httproute.FrontScript
	if front != "/index.php" {
		choice = httproute.RouteScript
	}
	return append(all, r.describe("The route of %s %s.", httproute.Served{Choice: choice})...)
}

// fileConditions describes the refusals that depend on which file a directory sends.
func (r explainedRequest) fileConditions(isSPA bool) (all []string) {
	if strings.HasSuffix(r.path, "/") {
		all = r.describe("If %s exists, its route %s.", httproute.Served{Choice: httproute.IndexPage, FromDirectory: true})
	} else {
		all = r.describe("If only %s exists, its route %s.", httproute.Served{Choice: httproute.AddedHTML, FromDirectory: true})
	}
	d := r.rules
	if page := d.OtherPage(); page != "" {
		all = append(all, r.describe("The route of %s %s.", httproute.Served{Fallback: d.Root() + page[1:]})...)
	} else if isSPA && d.IfMissing == "" && d.Rewrite == "" && r.path != d.Root() {
		all = append(all, r.describe("If the file is missing, --spa leads to %s, which %s.", httproute.Served{Fallback: d.Root() + "index.html"})...)
	}
	return all
}

// withAnswer returns the explanation of an answer of the POP's own, without the choice of a backend.
func withAnswer(e route.Explanation, answer string) route.Explanation {
	e.Answer, e.Chosen, e.Candidates, e.Panic, e.Overflow = answer, "", []route.Candidate{}, false, ""
	e.Split, e.DownApp, e.ServingApp, e.Travel, e.Home, e.HomeWait = "", "", "", "", "", 0
	return e
}

// ownAnswer describes the answer of the POP, or returns "" if a backend gets the request. It adds the refusals that
// depend on the request to e.Conditions.
func ownAnswer(e *route.Explanation, d *httproute.Decision, client netip.Addr, closed []httproute.Maintenance, query string) string {
	if !client.IsUnspecified() {
		d = d.For(client, admittingCountry(e))
	}
	why, app := d.Refusal(client, admittingCountry(e), closed)
	if why == httproute.Denied && client.IsUnspecified() { // no client was named
		e.Conditions = []string{"Clients that a route does not allow get 403; give an IP address to check one."}
		why, app = d.WithoutAllows().Refusal(client, admittingCountry(e), closed)
	}
	switch why {
	case httproute.InMaintenance:
		return "503, because " + app + " is in maintenance"
	case httproute.Ambiguous:
		e.Routes = nil // they are those of only one reading
		return "400, because apps can read this path in two ways"
	case httproute.Denied:
		return "403, because a route does not allow this client"
	case httproute.NeedsLogin:
		for _, login := range d.Logins {
			e.Conditions = append(e.Conditions, login.Explain())
		}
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

// admittingCountry returns the country by which a route may admit the client, or "".
func admittingCountry(e *route.Explanation) string {
	if e.InDoubt {
		return ""
	}
	return e.Country
}

// detailsAt returns the details of a request for a URL, as the target of its routes uses them.
func detailsAt(r api.RequestDetails, u *url.URL, target *mesh.Service, d *httproute.Decision) api.RequestDetails {
	if r.KeyHash == 0 {
		source, _ := mesh.ParseKeySource(target.AffinityKey) // package mesh has checked it
		r.KeyHash = mesh.Hash(source.InURL(u))
	}
	r.Header = r.Header.Clone()
	maps.DeleteFunc(r.Header, func(name string, _ []string) bool { return name != "Cookie" && d.ReplacesHeader(name) })
	return r
}

// describeEndpoint says how a request reaches a backend with a Unix socket or TLS.
func describeEndpoint(b api.Backend, d *httproute.Decision) []string {
	if !mesh.HasEndpointPrefix(b.Addr) {
		return nil
	}
	host := hostHeaderOf(b)
	if slices.ContainsFunc(d.RequestHeaders, func(h httproute.Header) bool { return h.Name == "Host" }) {
		host = "of its route"
	}
	return []string{fmt.Sprintf("The request goes to %s, with the Host %s.", b.Addr, cmp.Or(host, "of the client"))}
}

// hostHeaderOf returns the name of a backend with TLS as the header Host has it, or "".
func hostHeaderOf(b api.Backend) string {
	host, _, _ := mesh.SplitEndpoint(b.Addr) // the POP has checked it
	host, isTLS := strings.CutPrefix(host, mesh.TLSPrefix)
	if !isTLS || host == b.IP || b.TLSName != "" {
		return b.TLSName
	}
	return strings.TrimPrefix(b.Addr, mesh.TLSPrefix)
}
