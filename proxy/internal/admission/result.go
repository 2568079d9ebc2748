package admission

import (
	"net/http"
	"slices"
)

// Result is what the checks of one request have found. It is part of every request, so it is kept small.
type Result struct {
	User    string         // the name that has logged in at a route
	Detail  string         // about a failed login; only the operator may see it
	Refusal *LoginResponse // set if a login server has refused the request

	password      []string // the header Authorization, which routes may remove from the request
	lastAdmission *LoginResponse
	copied        http.Header // for the app; a name without values is only removed
}

// NewResult returns the Result of a request with this header, before its first check.
func NewResult(h http.Header) Result { return Result{password: h["Authorization"]} }

// HadPassword reports whether the request came with the header Authorization.
func (r *Result) HadPassword() bool { return r.password != nil }

// Copies reports whether a login server gives the app a header with this name.
func (r *Result) Copies(name string) bool { return r.copied[name] != nil }

// CopiedHeader returns the first value of a header that the app gets only from a login server. It is "" if that has sent none.
func (r *Result) CopiedHeader(name string) (value string, isCopied bool) {
	values, isCopied := r.copied[name]
	if len(values) == 0 {
		return "", isCopied
	}
	return values[0], true
}

// SetCopiedHeaders gives the app the headers of the login servers, in place of any that the client or a route has set.
func (r *Result) SetCopiedHeaders(h http.Header) {
	for name, values := range r.copied {
		if h[name] = values; values == nil {
			delete(h, name)
		}
	}
}

// AddCookies puts the cookies of the login servers before the app's own, so that a logout wins.
func (r *Result) AddCookies(h http.Header) {
	for res := r.lastAdmission; res != nil; res = res.previous {
		if cookies := res.Header["Set-Cookie"]; cookies != nil {
			h["Set-Cookie"] = slices.Concat(cookies, h["Set-Cookie"])
		}
	}
}
