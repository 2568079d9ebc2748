package checker

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/dialer"
)

// A socket that is closed with unread data sends a reset, which servers log as an error. So a check
// reads the body, and then what follows it until the server closes. Each of the two has these limits.
const (
	maxDrainBytes = 1 << 20
	maxDrainTime  = 250 * time.Millisecond
)

func newTransport() *http.Transport {
	return &http.Transport{
		DialContext: connectForRequest, DisableKeepAlives: true, DisableCompression: true, MaxResponseHeaderBytes: 64 << 10,
		// The check sends no secret, and most backends have a self-signed certificate.
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
	}
}

// connectKey is the context key of the function that connects for a request. The transport's own arguments
// do not fit: the URL has the name for TLS, and the context outlasts the check.
type connectKey struct{}

func connectForRequest(ctx context.Context, _, _ string) (net.Conn, error) {
	return ctx.Value(connectKey{}).(func() (net.Conn, error))()
}

// connect connects to the backend, and sends its PROXY header. The connection is closed when ctx ends.
func (c *Checker) connect(ctx context.Context, t Target) (net.Conn, error) {
	conn, err := c.dial(ctx, t)
	if err != nil {
		return nil, err
	}
	draining := &drainingConn{Conn: conn}
	context.AfterFunc(ctx, func() { draining.Close() })
	return draining, sendHeader(conn, t.Proxy)
}

// drainingConn is a connection whose Close waits in the background until the server has closed too.
type drainingConn struct {
	dialer.Conn
	once sync.Once
}

func (c *drainingConn) Close() error {
	c.once.Do(func() { go c.drain() })
	return nil
}

func (c *drainingConn) drain() {
	defer c.Conn.Close()
	if c.SetDeadline(time.Now().Add(maxDrainTime)) == nil && c.CloseWrite() == nil {
		_, _ = io.CopyN(io.Discard, c.Conn, maxDrainBytes)
	}
}

// Get sends the request of an HTTP check with additional headers, and returns the response without its body.
// It follows no redirect and accepts any status. The time limit is that of ctx.
func (c *Checker) Get(ctx context.Context, t Target, header http.Header) (*http.Response, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	req, err := newRequest(t)
	if err != nil {
		return nil, err
	}
	maps.Copy(req.Header, header)
	resp, err := c.send(ctx, t, req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()           // without keep-alive this closes the connection, even if the body goes on
	if err := ctx.Err(); err != nil { // some servers answer when the client gives up
		return nil, err
	}
	defer time.AfterFunc(maxDrainTime, cancel).Stop()
	_, _ = io.CopyN(io.Discard, resp.Body, maxDrainBytes)
	return resp, nil
}

// checkHTTP returns no error if the backend answers with an expected status, whatever the body is.
func (c *Checker) checkHTTP(ctx context.Context, t Target) (redirect string, err error) {
	resp, err := c.Get(ctx, t, nil)
	if err != nil {
		return "", err
	}
	if resp.StatusCode < t.Check.From || resp.StatusCode >= t.Check.Below {
		return "", StatusError{Code: resp.StatusCode, HasRetryAfter: resp.Header["Retry-After"] != nil}
	}
	to, err := url.Parse(resp.Header.Get("Location"))
	if err != nil || resp.StatusCode/100 != 3 || t.Check.From >= http.StatusMultipleChoices {
		return "", nil // it is no redirect, or the check expects one
	}
	// A web server often redirects to another name of the service without asking the app.
	if name := strings.ToLower(to.Hostname()); name != t.Check.Host && slices.Contains(strings.Fields(t.Names), name) {
		t.Check.Host, t.Names = name, ""
		return c.checkHTTP(ctx, t)
	}
	public := url.URL{Scheme: to.Scheme, Host: to.Host, Path: to.Path} // the query may have a token
	return fmt.Sprintf("%.100s", &public), nil
}

// send sends a request on a new connection.
func (c *Checker) send(ctx context.Context, t Target, req *http.Request) (*http.Response, error) {
	transport := c.http1
	switch isHTTP2 := t.protocol() == dialer.HTTP2; {
	case isHTTP2 && t.Transport.IsTLS():
		transport, req.URL.Scheme = c.h2InTLS, "https"
	case isHTTP2:
		transport = c.h2
	case t.Transport.IsTLS():
		req.URL.Scheme = "http" // the dialer makes the handshake, and HTTP/1.1 does not send the scheme
	}
	var isConnected atomic.Bool
	connect := func() (net.Conn, error) {
		conn, err := c.connect(ctx, t)
		isConnected.Store(conn != nil)
		return conn, err
	}
	resp, err := transport.RoundTrip(req.WithContext(context.WithValue(ctx, connectKey{}, connect)))
	switch {
	case err == nil:
		return resp, nil
	case isConnected.Load():
		return nil, BrokenError{Cause: err}
	}
	return nil, connectError{err} // the transport drops the dial's error if ctx ends first
}

func newRequest(t Target) (*http.Request, error) {
	u, err := url.ParseRequestURI(t.Check.Path)
	if err != nil {
		return nil, err
	}
	u.Scheme, u.Host = string(t.Check.Kind), t.host()
	req := &http.Request{Method: http.MethodGet, URL: u, Host: t.Check.Host, Header: http.Header{"User-Agent": {"edgeproxy-health"}}}
	if t.HTTPS {
		req.Header.Set("X-Forwarded-Proto", "https")
	}
	return req, nil
}
