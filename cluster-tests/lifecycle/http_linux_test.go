//go:build slow

package lifecycle

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pires/go-proxyproto"
)

// newHTTPClients returns the clients of an HTTP service at a POP: one that connects for each GET, and
// two that send POSTs over a kept connection, by HTTP/1.1 and by HTTP/2.
func (d *deployment) newHTTPClients(p *pop, s service) (clients []*client) {
	for _, kind := range []struct{ keepsOpen, http2 bool }{{false, false}, {true, false}, {true, true}} {
		c := d.newClient(p, s)
		c.keepsOpen, c.directoryPath = kind.keepsOpen, &d.directoryPath
		if d.logins != nil && s.name == serviceWithLogins {
			c.page, c.tls.Certificates = pageWithSession, []tls.Certificate{d.logins.cert}
		}
		if kind.http2 {
			c.tls.CurvePreferences = nil // those of a browser
		}
		c.transport = &http.Transport{
			TLSClientConfig: c.tls, DisableKeepAlives: !kind.keepsOpen, ForceAttemptHTTP2: kind.http2,
			DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
				return new(net.Dialer).DialContext(ctx, network, c.addr)
			},
		}
		clients = append(clients, c)
	}
	return clients
}

// visitByHTTP is visit for a client with a transport. Like a browser, it connects again without
// a failure if the POP asks it to.
func (c *client) visitByHTTP(ctx context.Context) {
	defer c.transport.CloseIdleConnections()
	for previous := time.Now(); !c.reconnect.Load() && ctx.Err() == nil; {
		began := time.Now()
		if symptom, err := c.sendRequest(); symptom == cut {
			c.finish(ctx, previous, cut, err) // the connection may have broken at any time since it last worked
		} else {
			c.finish(ctx, began, symptom, err)
		}
		previous = began
	}
}

// sendRequest sends one request with a forged header. It returns what the error means, if there is one.
func (c *client) sendRequest() (symptom, error) {
	ctx, cancel := context.WithTimeout(context.Background(), clientTimeout)
	defer cancel()
	var reused atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) { reused.Store(info.Reused) }})
	method, body := http.MethodGet, ""
	if c.keepsOpen {
		method, body = http.MethodPost, "hello"
	}
	if c.keepsOpen && c.service.serverName == websiteName && c.attempts.Load()%8 == 0 {
		body = strings.Repeat(body, 20_000) // it waits in a file, and so does its answer
	}
	url := "https://" + c.service.serverName + c.page
	if file := c.directoryPath.Load(); file != nil && !c.keepsOpen && c.service.serverName == websiteName && c.attempts.Load()%2 == 0 {
		url += *file
	}
	req, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return unserved, err
	}
	req.Header.Set("X-Forwarded-Proto", "forged")
	answer, err := c.transport.RoundTrip(req)
	var page []byte
	if err == nil {
		page, err = io.ReadAll(answer.Body)
		answer.Body.Close()
	}
	got, proto, _ := strings.Cut(strings.TrimSpace(string(page)), " by ")
	switch {
	case err != nil && reused.Load():
		return cut, err
	case err != nil:
		return unserved, err
	case answer.StatusCode != http.StatusOK:
		return unserved, fmt.Errorf("%s by %s: %q", method, answer.Proto, page)
	case got != c.service.name+": "+body || proto != "https":
		return mixedUp, fmt.Errorf("%w %.200q", errMixedUp, page)
	}
	return "", nil
}

// serveWebApp answers each request with the app's name, the body and X-Forwarded-Proto, until the test
// ends. It takes HTTP/1.1 and h2c, with and without a PROXY header.
func serveWebApp(t testing.TB, ln net.Listener, app string) {
	server := &http.Server{Protocols: new(http.Protocols), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body) // the client notices what is missing
		fmt.Fprintf(w, "%s: %s by %s", app, body, r.Header.Get("X-Forwarded-Proto"))
	})}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	optional := func(proxyproto.ConnPolicyOptions) (proxyproto.Policy, error) { return proxyproto.USE, nil }
	go server.Serve(&proxyproto.Listener{Listener: ln, ConnPolicy: optional})
	t.Cleanup(func() { server.Close() })
}
