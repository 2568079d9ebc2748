package web

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/proxy/internal/failure"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

// A router is an app whose replay names another app, the target. The request is the target's from then on. The same URL
// can lead the next visitor to another tenant, so the response is private, and nothing of the router's stands in for a target.

// hasLeftRouter reports whether a replay has given the request to another app.
func (x *outbound) hasLeftRouter() bool { return x.site.isReplayTarget }

// shunsApp reports whether an app is only the target's fallback, and the replay names an instance or a region.
// Otherwise a router could choose that app while the target is up, although it has not agreed.
func (x *outbound) shunsApp(app string) bool {
	s := &x.site.service
	if !x.hasLeftRouter() || !x.isDirected() || app == "" || app != s.Fallback {
		return false
	}
	return !slices.Contains(dispatch.Own(x.server.cfg.Router.Snapshot(), s.App).Regular(), app)
}

// leaveRouter gives the request to the app that a replay names, and prepares out for it. It returns an error if the app
// takes no replays from the router, or refuses the client.
func (x *outbound) leaveRouter(app string, out *http.Request) error {
	snap := x.server.cfg.Router.Snapshot()
	if x.isQuestion { // a tenant's 200 would admit the client, or allow the domain
		return failure.Replay.Because(errors.New("a login server cannot name another app in " + replayHeader + ", nor can the path of --on-demand-tls"))
	}
	if block := dispatch.ReplayBlock(snap, x.route.App, app); block.Cause != "" {
		return failure.Replay.Because(fmt.Errorf("%s names another app, but %s", replayHeader, logged(block.String())))
	}
	if x.stale != nil {
		x.stale.refuseReplayed()
	}
	x.countRouter()
	x.switchToTarget(x.site.replayTarget(new(snap.Service(app))))
	for _, name := range conditions { // the cache may have replaced them by those of the router's expired page
		delete(out.Header, name)
		if own := x.request.Header[name]; own != nil {
			out.Header[name] = own
		}
	}
	switch {
	case x.isDenied():
		return failure.Denied
	case dispatch.IsClosed(snap, &x.entry.service, app, x.route.Client.Addr(), x.admittingCountry()):
		return failure.Maintenance
	}
	return nil
}

// countRouter adds the router's response to its outcomes, as for a login server. Otherwise they would hold only its
// failures, and a few of those would look like an outage.
func (x *outbound) countRouter() {
	took := time.Since(x.started)
	x.noteHeaderWait(took)
	x.countOwnRequest(nil)
	x.trace.held = took
}

// switchToTarget replaces all that the request knows of the router's backends and affinity.
func (x *outbound) switchToTarget(target *Site) {
	x.client.mu.Lock()
	defer x.client.mu.Unlock()
	x.site, x.divertedTo, x.progress = target, nil, progress{}
	x.route = Route{Client: x.route.Client, Country: x.route.Country, App: target.service.App}
	x.goal.Query, x.goal.Session = x.goal.Query.Unmatched(), affinity.Session{}
	x.goal.Query.App, x.goal.Query.KeyToken = x.route.App, ""
	x.trace.via, x.trace.home = "", ""
	x.stale, x.rules.IfMissing = nil, "" // nothing stands in for the target
}

// replayTarget returns the site for one request that the app of s sends to a target.
func (s *Site) replayTarget(target *mesh.Service) *Site {
	site := s.server.NewSite(dispatch.ReplayOptions(&s.service, target))
	site.isReplayTarget = true
	site.cookieName, site.matcher = s.cookieName, s.matcher // the response keeps the router's affinity cookie and Vary
	return site
}
