package web

import (
	"net/http"
	"slices"

	"github.com/edgeproxy/edgeproxy/internal/routes"
	"github.com/edgeproxy/edgeproxy/proxy/internal/passwords"
)

const maxPassword = 72 // bytes; bcrypt ignores the rest

// credentials returns the name and password of the request, if they can be those of a route.
func (x *exchange) credentials() (name, password string, ok bool) {
	if x.password != nil {
		name, password, ok = (&http.Request{Header: http.Header{"Authorization": x.password}}).BasicAuth()
	}
	return name, password, ok && len(password) <= maxPassword
}

// loginAs returns the request's login for a route with these users, or nil.
func (x *exchange) loginAs(users []routes.User) *passwords.Login {
	name, password, ok := x.credentials()
	if !ok || len(users) == 0 {
		return nil
	}
	i := slices.IndexFunc(users, func(u routes.User) bool { return u.Name == name })
	if i >= 0 {
		name = users[i].Name // it is remembered, and the request's name shares its memory with the password
	}
	return x.server.logins.Login(x.route.Client.Addr(), name, password, users[max(i, 0)].Hashes, i >= 0)
}

// checkLogin returns nil if a login for the users of rules is right. login may be nil.
func (x *exchange) checkLogin(login *passwords.Login, rules *routes.Decision) *failure {
	if login != nil {
		switch matches, err := x.server.logins.Check(x.ctx, login); {
		case err != nil:
			return errLoginsBusy
		case matches == len(login.Hashes):
			x.user = login.Name
			return nil
		}
	}
	x.response.Header().Set("Www-Authenticate", `Basic realm="`+rules.Realm()+`", charset="UTF-8"`)
	return errLogin
}

// hidePassword removes the password of any route of the site from a request that needs none. Browsers also send it
// to other paths (RFC 7617, 2.2). If it cannot be checked now, the request is refused.
func (x *exchange) hidePassword() *failure {
	name, password, ok := x.credentials()
	if !ok {
		return nil
	}
	if checker, hashes := x.server.logins, x.entry.service.Routes.HashesOf(name); hashes != nil {
		switch matches, err := checker.Check(x.ctx, checker.Login(x.route.Client.Addr(), name, password, hashes, true)); {
		case err != nil:
			return errLoginsBusy
		case matches > 0:
			delete(x.request.Header, "Authorization")
		}
	}
	return nil
}

// isPreflight reports whether a browser asks if another origin may send a request (Fetch, "CORS-preflight request").
// It never sends a password with that.
func isPreflight(r *http.Request) bool {
	h := r.Header
	return r.Method == http.MethodOptions && h["Origin"] != nil && h["Access-Control-Request-Method"] != nil && h["Authorization"] == nil
}
