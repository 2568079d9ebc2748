package web

import (
	"net/http"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/mesh/match"
	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
	"github.com/edgeproxy/edgeproxy/proxy/internal/failure"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
)

// matcher has the rules by which the requests of a site choose their app. It is nil without any.
type matcher struct {
	rules   match.Rules
	headers []string // that the rules read
	vary    []string // a header Vary with these
}

func newMatcher(service *mesh.Service) *matcher {
	rules := dispatch.ActiveRules(service)
	if len(rules) == 0 {
		return nil
	}
	headers := rules.Headers()
	return &matcher{rules, headers, []string{strings.Join(headers, ", ")}}
}

// findMatch looks for the request's rule, after all guards of its path. It returns why the app of that rule refuses
// the client, or nil.
func (x *exchange) findMatch() *failure.Error {
	if x.site.matcher == nil {
		return nil
	}
	if x.rule = x.site.matcher.rules.Find(x.request.Method, x.request.Header, x.replacesHeader); x.rule == nil {
		return nil
	}
	x.isPrivate = true // many CDNs ignore Vary; it stays if the app of if_missing responds in the end
	switch cfg, client := &x.server.cfg, x.route.Client.Addr(); {
	case cfg.Gate.Denies(client, x.rule.App):
		return failure.Denied
	case dispatch.IsInMaintenanceFor(cfg.Router.Snapshot(), x.rule.App, client, x.admittingCountry()):
		return failure.Maintenance
	}
	return nil
}

// replacesHeader reports whether the app would not get the client's own header. An operator takes such a header for
// that of a route or a login server, so a forged one must choose nothing.
func (x *inbound) replacesHeader(name string) bool {
	return x.rules.ReplacesHeader(name) || x.auth.Copies(name) || x.site.currentUserHeaders().Has(name)
}

// followMatch limits the request to the app of its rule, if it has one. It needs the result of findSession.
func (x *exchange) followMatch() {
	if x.rule == nil {
		return
	}
	session := x.goal.Session
	x.goal.Query = x.server.cfg.Router.Match(x.goal.Query, x.rule.App, session.Token, session.ByCookie, x.started)
	if x.goal.Query.IsDiverted() {
		x.client.setDiverted(&x.inbound, x.server.Outcomes.Of(x.rule.App))
	}
}

// outcomes returns the counter of the request's app. A broken canary must not look like an outage of its whole site.
func (x *inbound) outcomes() *outcome.Counter {
	if x.divertedTo != nil {
		return x.divertedTo
	}
	return x.site.outcomes
}

// addVary keeps a cache before the POP from giving one app's response to the clients of another. m may be nil.
func (m *matcher) addVary(h http.Header) {
	switch {
	case m == nil, m.headers == nil:
	case h["Vary"] == nil:
		h["Vary"] = slices.Clip(m.vary)
	default:
		items := httpmsg.ListItems(h, "Vary")
		for _, name := range m.headers {
			if !slices.ContainsFunc(items, func(item string) bool { return strings.EqualFold(item, name) }) {
				items = append(items, name)
			}
		}
		h["Vary"] = []string{strings.Join(items, ", ")} // some caches read only one line
	}
}
