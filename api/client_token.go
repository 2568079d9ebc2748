package api

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/edgeproxy/edgeproxy/api/runtoken"
	"github.com/edgeproxy/edgeproxy/internal/netx"
)

// HeaderTokenFile is in the response to GET /health of a POP without api_token. It has the path of the
// POP's token file, escaped as in a URL.
const HeaderTokenFile = "Edgeproxy-Token-File"

// LocalTokens says where a client that was given no token looks for one. Only a POP with api_token needs
// this, because any other names its token file itself.
type LocalTokens struct {
	Databases []string       // of POPs of this machine; the client sends the run token of the one that has its address
	Settings  []SettingToken // for POPs whose token file the client cannot read
}

// SettingToken is the api_token in the settings file of a POP. It outlasts the POP's run, and any user can listen at
// a free port. So a client sends it only to that POP's address, and never if it can read that POP's token file.
type SettingToken struct {
	Token     string
	API       string   // listen address of the POP's API
	Databases []string // paths that the POP's database can have
}

func (s SettingToken) hasTokenFile() bool {
	return runtoken.Latest(s.Databases, func(f runtoken.File) bool { return f.Token != "" }).Token != ""
}

// SetLocalTokens must be called before the first request.
func (c *Client) SetLocalTokens(local LocalTokens) { c.local = local }

// foundToken is what a client remembers of its last search for a token.
type foundToken struct {
	file atomic.Pointer[string] // path that the POP has named; nil until it was asked

	mu        sync.Mutex
	token     string
	transport *http.Transport
}

// transportFor returns a transport whose connections are all newer than token. An older connection may
// lead to a program that had the port before the POP started.
func (f *foundToken) transportFor(token string) *http.Transport {
	f.mu.Lock()
	defer f.mu.Unlock()
	if token != f.token {
		f.transport.CloseIdleConnections()
		f.token, f.transport = token, newTransport()
	}
	return f.transport
}

func (f *foundToken) closeIdleConnections() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.transport.CloseIdleConnections()
}

// do sends a request with the client's token. After status 401 it looks for the token again, and repeats the
// request if it finds another one, because the POP may have restarted.
func (c *Client) do(req *http.Request) (*http.Response, error) {
	if path := strings.TrimPrefix(req.URL.Path, c.baseURL.Path); path == "/health" || path == "/ready" {
		return c.http.Do(req)
	}
	first, err := c.withToken(req)
	if err != nil {
		return nil, err
	}
	resp, err := c.sendAuthorized(first)
	if err != nil || resp.StatusCode != http.StatusUnauthorized {
		return resp, err
	}
	c.found.file.Store(nil)
	second, err := c.withToken(req)
	if err != nil || sentToken(second) == sentToken(first) {
		return resp, nil
	}
	resp.Body.Close()
	return c.sendAuthorized(second)
}

// sendAuthorized sends a request from withToken.
func (c *Client) sendAuthorized(req *http.Request) (*http.Response, error) {
	client := c.http
	if c.token == "" {
		client.Transport = c.found.transportFor(sentToken(req))
	}
	return client.Do(req)
}

// withToken returns a copy of req with the token that is valid now, if there is one.
func (c *Client) withToken(req *http.Request) (*http.Request, error) {
	found, err := c.findToken(req.Context())
	if err != nil {
		return nil, err
	}
	req = req.Clone(req.Context())
	if token := cmp.Or(c.token, found.Token); token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	if found.Token != "" && req.URL.Scheme == "http" {
		req.URL.Host = dialAddr(found.API) // localhost has two addresses, and another program may listen at the other one
	}
	if req.GetBody != nil {
		req.Body, err = req.GetBody()
	}
	return req, err
}

// findToken returns the token and the address of the client's POP, from its token file or else from its settings.
// It returns the zero File if there is none, or if the client was given a token.
func (c *Client) findToken(ctx context.Context) (runtoken.File, error) {
	if c.token != "" {
		return runtoken.File{}, nil
	}
	path, err := c.askForTokenFile(ctx)
	if f := runtoken.Read(path); f.IsLocal && c.isNamedBy(f) {
		return f, nil
	}
	if f := runtoken.Latest(c.local.Databases, c.isNamedBy); f.Token != "" {
		return f, err
	}
	for _, s := range c.local.Settings {
		if f := (runtoken.File{Token: s.Token, API: s.API}); f.Token != "" && c.isNamedBy(f) && !s.hasTokenFile() {
			return f, err
		}
	}
	return runtoken.File{}, err
}

// askForTokenFile returns the path that a POP on loopback names, or "". It remembers the answer.
func (c *Client) askForTokenFile(ctx context.Context) (string, error) {
	if path := c.found.file.Load(); path != nil {
		return *path, nil
	}
	if !netx.IsLoopback(c.Addr()) {
		return "", nil
	}
	req, err := c.request(ctx, http.MethodGet, "/health", nil, nil)
	if err != nil {
		return "", err
	}
	req.Close = true
	resp, err := c.withTimeout(cmp.Or(c.http.Timeout, clientTimeout)).http.Do(req)
	if err != nil {
		return "", err
	}
	resp.Body.Close()
	path, _ := url.PathUnescape(resp.Header.Get(HeaderTokenFile)) // empty if it is invalid
	c.found.file.Store(&path)
	return path, nil
}

// isNamedBy reports whether a token file is for the client's address.
func (c *Client) isNamedBy(f runtoken.File) bool {
	addr := dialAddr(f.API)
	host, port, _ := net.SplitHostPort(addr)
	isLocalhost := host == "127.0.0.1" || host == "::1"
	return addr == c.Addr() || isLocalhost && strings.EqualFold(c.Addr(), "localhost:"+port)
}

// dialAddr returns the host and port to which clients of a listen address connect, or "" if it is invalid.
func dialAddr(listen string) string {
	base, err := parseBaseURL(listen)
	if err != nil {
		return ""
	}
	if strings.EqualFold(base.Hostname(), "localhost") {
		return "127.0.0.1:" + base.Port() // a POP listens only there
	}
	return base.Host
}

// sentToken returns the token that withToken has given a request.
func sentToken(req *http.Request) string {
	return strings.TrimPrefix(req.Header.Get("Authorization"), "Bearer ")
}
