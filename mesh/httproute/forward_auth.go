package httproute

import (
	"errors"
	"fmt"
	"net/textproto"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// LoginServer is the Proof of the setting forward_auth: an app that says whether a request may pass.
type LoginServer struct {
	App, URI string
	Headers  []string // of its response, for the site's app; the first names the user
}

func loginServerOf(r Route) Proof {
	app, rest, _ := strings.Cut(r.Value("forward_auth"), "/")
	return &LoginServer{app, "/" + rest, r.Settings["copy_headers"]}
}

func (s *LoginServer) names() []string   { return []string{s.App + s.URI} }
func (s *LoginServer) headers() []string { return s.Headers }
func (*LoginServer) phrase() string      { return "admitted by the login server " }

// Explain implements Proof.
func (s *LoginServer) Explain() string {
	return fmt.Sprintf("The login server %s is asked for %s first. Unless that gives 2xx, the client gets its response.", s.App, s.URI)
}

// LoginApp returns the app of the route's login server, or "".
func (r Route) LoginApp() string {
	if app, _, isOn := strings.Cut(r.Value("forward_auth"), "/"); isOn {
		return app
	}
	return ""
}

// LoginURL returns the app and the path of the route's login server as they were set.
func (r Route) LoginURL() string { return r.Value("forward_auth") }

// OwnLoginServer returns the login server that the route itself names, or nil.
func (r Route) OwnLoginServer() *LoginServer {
	if r.LoginApp() == "" {
		return nil
	}
	return loginServerOf(r).(*LoginServer)
}

// ForLoginServer returns the decision for the request to a login server. It only removes the headers that name a
// user: those that routes set may hold the secrets of an app.
func (t *Table) ForLoginServer() Decision { return Decision{RequestHeaders: t.reserved} }

// parseLoginServer reads APP/PATH, which may have a query. The two are one value, because a merge of one POP's app
// with another's path could name a page that gives everybody 200.
func parseLoginServer(text string) (string, error) {
	app, rest, hasPath := strings.Cut(text, "/")
	_, err := url.ParseRequestURI("/" + rest)
	switch {
	case strings.HasSuffix(app, ":") || CheckNoAddress(app) != nil: // not quoted, because it may have a password
		return "", errors.New(`this is an address: give APP/PATH, and add the address with "edgeproxy backend add ID --app APP --addr HOST:PORT"`)
	case app == "" || app == Off:
		return "", fmt.Errorf("%.64q is not an app with a path, such as authelia/api/authz/forward-auth or oauth2-proxy/", text)
	case !hasPath:
		return "", fmt.Errorf("%.64q is not an app with a path: give %.65q, or a longer path such as Authelia's /api/authz/forward-auth", app, app+"/")
	case len(rest) >= maxPattern:
		return "", fmt.Errorf("the path has %d bytes, at most %d are allowed", len(rest)+1, maxPattern)
	case strings.ContainsAny(rest, "{}$"):
		return "", fmt.Errorf("%.64q has a placeholder: remove it, since the server gets the URL in X-Forwarded-Host and X-Forwarded-Uri", text)
	case err != nil || !isVisibleASCII(text) || strings.Contains(rest, "#"):
		return "", fmt.Errorf("%.64q has a character that needs an escape, such as %%20 for a blank", text)
	}
	_, err = parseApp(app)
	return text, err
}

// ownHeaderPattern matches the headers that say what a request is, and whose.
var ownHeaderPattern = regexp.MustCompile(
	`^(Host|Cookie|Set-Cookie|Content-.*|Edgeproxy-.*|X-Real-Ip|X-Request-Id|X-Forwarded-(For|Host|Proto|Prefix|Method|Uri))$`)

func parseCopiedHeader(text string) (string, error) {
	name := textproto.CanonicalMIMEHeaderKey(text)
	switch {
	case strings.EqualFold(name, Off):
		return "", errors.New("cannot be off: to copy no header, give an empty value")
	case !headerNamePattern.MatchString(name) || strings.ContainsAny(name, "_."):
		return "", fmt.Errorf("%.64q is not a header's name of letters, digits and -; "+
			"to pass the user under another name, give --request-header 'NAME: {user}'", text)
	case slices.Contains(framing, name) || ownHeaderPattern.MatchString(name):
		return "", fmt.Errorf("a login server cannot set the header %s of a request; its cookies reach the client without a setting", name)
	}
	return name, nil
}
