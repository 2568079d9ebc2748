package web

import (
	"net/http"
	"slices"

	"github.com/edgeproxy/edgeproxy/internal/routes"
)

// isPreflight reports whether a browser asks if another origin may send a request (Fetch, "CORS-preflight request").
// It never sends a password or a cookie with that.
func isPreflight(r *http.Request) bool {
	h := r.Header
	return r.Method == http.MethodOptions && h["Origin"] != nil && h["Access-Control-Request-Method"] != nil && h["Authorization"] == nil
}

// allowsOrigin reports whether the routes let pages of another origin call the request's path.
func (x *exchange) allowsOrigin() bool {
	return slices.ContainsFunc(x.rules.ResponseHeaders, func(h routes.Header) bool {
		return h.Name == "Access-Control-Allow-Origin" && h.Value != ""
	})
}

// onlyLacksLogin reports whether a refusal asks for credentials. A login server's 403 forbids the request itself,
// and a browser needs the 421 to connect again with its certificate.
func (x *exchange) onlyLacksLogin(refusal *failure) bool {
	if x.auth.refusal != nil {
		return refusal.status == http.StatusUnauthorized || refusal.status/100 == 3
	}
	return refusal == errCertificate && len(x.client.certificates) == 0
}

// acceptPreflight makes the POP respond with 204 and the headers of the routes. The app and the cache are not asked.
func (x *exchange) acceptPreflight() {
	x.rules.Action = routes.Action{Status: http.StatusNoContent}
	x.auth.refusal, x.trace.loginFault = nil, ""
}
