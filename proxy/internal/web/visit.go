package web

import (
	"errors"
	"net/http"

	"github.com/edgeproxy/edgeproxy/internal/outcome"
)

// addVisit tells the site what its visitor has got, from the app or from the POP.
func (x *exchange) addVisit(o outcome.Outcome) {
	r, status := x.request, x.response.status
	if status == 0 || status == statusClientLeft || o == outcome.NoData || errors.Is(x.err, errMaintenance) { // 0: the cache has asked
		return
	}
	v := outcome.Visit{Symptom: outcome.Symptom{Outcome: o, Status: status, App: x.route.App}, Time: x.started, Client: x.route.Client.Addr(),
		Host: x.host, Method: r.Method, Path: r.URL.Path, HasQuery: r.URL.RawQuery != "", HasLogin: x.password != nil || r.Header["Authorization"] != nil}
	switch {
	case o == outcome.Cut, o == outcome.Redirected, isServerError(status):
		v.Grade = outcome.Broken
	case status < http.StatusBadRequest:
	case status == http.StatusGone, x.byRoute && x.err == nil && v.Path != "/":
		v.Grade = outcome.Intended
	default:
		v.Grade = outcome.Refused
	}
	x.entry.outcomes.Site.Add(&v)
}

// isServerError reports whether a status is 5xx, but for the two that scanners provoke.
func isServerError(status int) bool {
	return status >= http.StatusInternalServerError && status != http.StatusNotImplemented && status != http.StatusHTTPVersionNotSupported
}
