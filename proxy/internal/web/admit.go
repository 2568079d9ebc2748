package web

import (
	"slices"

	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
	"github.com/edgeproxy/edgeproxy/proxy/internal/admission"
	"github.com/edgeproxy/edgeproxy/proxy/internal/failure"
)

// followRoutes answers the request for maintenance or by a route, or else forwards it.
func (x *exchange) followRoutes() {
	refusal := x.refusal()
	if refusal == nil && x.rules.Redirect == "" && x.rules.Status == 0 {
		x.forward()
		return
	}
	x.answerByRoute(refusal)
}

// refusal returns why the request may not go on, or nil. A preflight has no credentials, so it may get a fixed response instead.
func (x *exchange) refusal() *failure.Error {
	x.rules.Ambiguous = x.rules.Ambiguous || slices.ContainsFunc(x.rules.OtherTargets, x.isKeptFrom)
	maintenance := dispatch.Maintenance(x.server.cfg.Router.Snapshot(), &x.entry.service, &x.site.service)
	why, _ := x.rules.Refusal(x.route.Client.Addr(), x.admittingCountry(), maintenance)
	switch why {
	case httproute.InMaintenance:
		return failure.Maintenance
	case httproute.Ambiguous:
		return failure.Ambiguous
	case httproute.Denied:
		return failure.Denied
	}
	if x.needsPassword() && httpmsg.IsPreflight(x.request) {
		x.acceptPreflight()
		return nil
	}
	if f := x.admit(x.rules.For(x.route.Client.Addr(), x.admittingCountry()), admission.BeforeApp); f != nil {
		if httpmsg.IsPreflight(x.request) && x.allowsOrigin() && x.onlyLacksLogin(f) {
			x.acceptPreflight()
			return nil
		}
		return f
	}
	if x.rules.MaxBody > 0 && x.request.ContentLength > x.rules.MaxBody {
		return failure.TooLarge
	}
	return nil
}

// admit applies the rate limits and the logins in own, the decision for this client.
func (x *exchange) admit(own *httproute.Decision, at admission.Stage) *failure.Error {
	check := admission.Check{
		Result: &x.auth, Request: x.request, Host: x.host, Site: &x.entry.service, Started: x.started,
		Client: x.route.Client.Addr(), HiddenVisitor: x.hiddenVisitor(), IsRelayed: x.isRelayed, Handshake: &x.client.handshake,
		RefusalHeader: x.response.Header(),
		Passwords:     x.server.logins, RateLimits: x.server.RateLimits, LoginServers: &x.outbound,
	}
	refusal := check.Admit(x.ctx, own, at)
	if refusal == failure.RateLimit {
		x.entry.counters.limited.Add(1)
	}
	return refusal
}
