package web

import (
	"context"
	"errors"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
	"github.com/edgeproxy/edgeproxy/proxy/internal/failure"
	"github.com/edgeproxy/edgeproxy/proxy/internal/search"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// maxAskTime limits the question about a custom domain, without the start of a sleeping backend.
const maxAskTime = 5 * time.Second

// AskApp sends a GET of the POP's own to a site, and returns the status of the response. target is a path with a query.
//
// The request has the site's first host, and follows its routes to an app. It passes no guard, maintenance or cache,
// and counts for no outcome, because strangers can cause it. The response of a fallback is an error.
func (s *Server) AskApp(ctx context.Context, service *mesh.Service, target string) (status int, err error) {
	parsed, err := url.ParseRequestURI(target)
	if err != nil {
		return 0, err
	}
	request := &http.Request{Method: http.MethodGet, Host: service.Host(), URL: parsed, RequestURI: target,
		Header: http.Header{"User-Agent": {"edgeproxy"}}}
	x := s.ownRequest(ctx, s.NewSite(*service), request)
	defer x.client.cancel()
	defer x.cancel(nil)
	defer x.releaseBackend()
	x.startQuestionTimer(maxAskTime)
	defer x.questionTimer.Stop()

	res, err := x.fetch(x.outgoing())
	if err != nil {
		return 0, x.failureOf(nil, err)
	}
	defer discard(res)
	if !slices.Contains(dispatch.To(s.cfg.Router.Snapshot(), service, x.rules.To).Regular(), x.progress.choice.Backend.App) {
		return 0, failure.NoBackend.Because(errors.New("only the fallback has responded"))
	}
	return res.StatusCode, nil
}

// ownRequest returns a question that has no visitor, with the routes of its site.
func (s *Server) ownRequest(ctx context.Context, site *Site, request *http.Request) *outbound {
	local := netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), 443) // for the PROXY protocol
	x := &outbound{inbound: inbound{server: s, settings: s.Settings(), client: s.NewListener(nil).NewClient(httpmsg.OwnClient, local),
		request: request, id: newRequestID(), host: request.Host, scheme: "https", started: time.Now(),
		route: Route{Client: httpmsg.OwnClient}, isQuestion: true}}
	x.body.init(&x.inbound)
	x.enter(site, x.host)
	if x.rules.OtherApp() != "" { // a directory has no such file
		x.rules.UseOtherApp()
		x.site = site.target(x.rules.To)
		x.route.App = x.site.service.App
	}
	x.goal = search.Goal{Kind: search.Request, Attempts: x.settings.Attempts, Unbound: true,
		Query: route.Query{App: x.route.App, Client: httpmsg.OwnClient.Addr()}}
	x.ctx, x.cancel = context.WithCancelCause(ctx)
	return x
}
