package web

import (
	"net/http"
	"slices"

	"github.com/edgeproxy/edgeproxy/proxy/internal/cache"
	"github.com/edgeproxy/edgeproxy/proxy/internal/sticky"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// affinity holds the POP's own cookies of an exchange.
type affinity struct {
	cookies  sticky.Cookies // of the request
	newToken string         // for the response, or ""
}

// tokenFor returns the value of the request's cookie for a target, or "".
func (a *affinity) tokenFor(target *Site) string { return a.cookies.Token(target.cookieName) }

// findSession decides how the request is bound to a backend. At every site it takes the POP's cookies out of the
// request, so that neither the cache nor an app sees them.
func (x *exchange) findSession() {
	h := x.request.Header
	own, rest := sticky.Split(h["Cookie"])
	if own != nil {
		x.affinity.cookies, h["Cookie"] = own, rest
		if rest == nil {
			delete(h, "Cookie")
		}
	}
	mayHaveSession := rest != nil || x.affinity.cookies != nil || h["Sec-Fetch-Dest"] != nil
	x.affinity.newToken = ""
	x.goal.Session = sticky.Session{Waits: mayHaveSession, ByCookie: x.site.service.AffinityCookie, Token: x.affinity.tokenFor(x.site)}
	if x.goal.Session.ByCookie {
		x.goal.Unbound = false // a CDN sends the requests of many browsers over one connection
	}
}

// bind keeps the client at the backend that has responded.
func (x *exchange) bind() {
	c, router, session := x.choice, x.server.cfg.Router, x.goal.Session
	router.Bind(x.goal.Query, c, x.pickedAt)
	if !session.ByCookie || c.Reason == route.ReasonCookie || x.isFromDirectory() {
		return
	}
	counts := func(token string) bool { return router.AppOfToken(x.goal.Query, token, x.pickedAt) != "" }
	if movedOnce := c.Spilled || x.search.Resent; movedOnce && counts(session.Token) { // its backend still has the session
		return
	}
	if token := sticky.Token(x.route.App, c.Backend.ID); token != session.Token && counts(token) {
		x.affinity.newToken = token
	}
}

// setCookie adds a new cookie to a response, and makes that private. The cache has taken its copy by then.
// A response that is marked for shared caches gets no cookie.
func (x *exchange) setCookie(h http.Header, status int) {
	if x.affinity.newToken == "" {
		return
	}
	_, why := cache.Judge(cache.Answer{Status: status, Header: h})
	if isShared := why == "" || why == cache.Partial; isShared && isSafe(x.request) {
		return
	}
	line := sticky.SetCookie(x.site.cookieName, x.affinity.newToken, x.scheme == "https")
	h["Set-Cookie"] = append(slices.Clip(h["Set-Cookie"]), line)
	cache.MakePrivate(h)
}
