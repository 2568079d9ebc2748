package php

import (
	"net/http"
	"net/url"
	"slices"

	"github.com/edgeproxy/edgeproxy/node/internal/files/fileserver"
	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
)

// An .htaccess can ask for a password or an address. The POP checks neither, so such a file is served only if the
// operator has restricted it. The client's POP knows that, and says so in the request.

// guard is what restricts a file that needs it.
type guard uint8

const (
	notNeeded guard = iota
	missing
	byClientsPOP
	forWholeSite // byClientsPOP, for fileserver.TopGuard
	forCheck
)

// guardOf returns the guard of a request. guardReason is "" if it needs none. implied is a value of httpmsg.FileImplied, or "".
func (s *Site) guardOf(r *http.Request, guardReason, implied string) guard {
	restricted := r.Header[httpmsg.FileRestricted]
	isRestricted := slices.Contains(restricted, httpmsg.AnyFile) || slices.Contains(restricted, implied)
	switch {
	case guardReason == "":
		return notNeeded
	case isRestricted && guardReason == fileserver.TopGuard:
		return forWholeSite
	case isRestricted:
		return byClientsPOP
	case fileserver.IsOpenedByRoute(r, guardReason):
		return notNeeded
	case s.isCheck(r):
		return forCheck
	}
	return missing
}

// isCheck reports whether a request is the backend's health check. A visitor's request has httpmsg.FileRestricted at the
// port, whatever its routes remove. A request that has passed no site lacks it, so nothing but the check's
// own request counts.
func (s *Site) isCheck(r *http.Request) bool {
	isAtPort := r.Context().Value(connKey{}) != nil
	isForwarded := r.Header[httpmsg.FileRestricted] != nil || r.Header["X-Real-Ip"] != nil || r.Header["X-Forwarded-Host"] != nil
	if !isAtPort || isForwarded || !looksLikeCheck(r) || r.Method != http.MethodGet || r.ContentLength != 0 {
		return false
	}
	checked, err := url.ParseRequestURI(s.CheckPath)
	return err == nil && r.RequestURI == checked.RequestURI()
}

// mark keeps caches from serving a response after its guard has gone.
func (g guard) mark(h http.Header) {
	switch g {
	case notNeeded:
		delete(h, httpmsg.FileNeedsGuard)
	case byClientsPOP:
		h.Set(httpmsg.FileNeedsGuard, "1")
	case forWholeSite:
		h.Set(httpmsg.FileNeedsGuard, httpmsg.UnlessOpened)
	case forCheck:
		h.Set("Cache-Control", "private, no-store")
		delete(h, httpmsg.FileNeedsGuard)
	}
}
