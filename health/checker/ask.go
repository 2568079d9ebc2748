package checker

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"syscall"

	"github.com/edgeproxy/edgeproxy/health"
	"github.com/edgeproxy/edgeproxy/mesh"
)

var errStatus = errors.New("status")

// Check makes one check, which is not counted. It returns nil if the backend passes.
func (c *Checker) Check(ctx context.Context, t Target) error {
	ctx, cancel := context.WithTimeout(ctx, t.Check.Timeout)
	defer cancel()
	addr := t.Addr
	if t.Check.Port != 0 {
		addr = netip.AddrPortFrom(addr.Addr(), t.Check.Port)
	}
	if t.Check.Port == 0 || t.Check.Port == t.Addr.Port() {
		ctx = context.WithValue(ctx, proxyKey{}, t.Proxy)
	}
	var err error
	if t.Check.Kind == mesh.CheckHTTP {
		err = c.checkHTTP(ctx, addr, t)
	} else {
		err = c.checkTCP(ctx, addr)
	}
	if err != nil && ctx.Err() == context.DeadlineExceeded {
		return fmt.Errorf("no answer within %s", t.Check.Timeout)
	}
	return err
}

// proxyKey is the context key of the mesh.ProxyVersion that the backend expects.
type proxyKey struct{}

// connect connects to the backend for an HTTP check.
func (c *Checker) connect(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := c.dial(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	if err := sendHeader(ctx, conn); err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

// sendHeader sends the PROXY header that the backend expects, if any.
func sendHeader(ctx context.Context, conn net.Conn) error {
	v, _ := ctx.Value(proxyKey{}).(mesh.ProxyVersion)
	if v == mesh.ProxyOff {
		return nil
	}
	_, err := conn.Write(v.Local()) // a new connection has room for it
	return err
}

// unseenKey is the context key of a *bool, which DelayACK sets to true if the server's
// program will not see the connection.
type unseenKey struct{}

// checkTCP returns nil if the backend accepts a connection. The server must not take the check for a
// broken client: it sees no connection at all, or one that is closed in the ordinary way.
func (c *Checker) checkTCP(ctx context.Context, addr netip.AddrPort) error {
	unseen := false
	conn, err := c.dial(context.WithValue(ctx, unseenKey{}, &unseen), "tcp", addr.String())
	if err != nil {
		return err
	}
	tcp, ok := conn.(*net.TCPConn)
	if ok && unseen {
		_ = tcp.SetLinger(0)
		return conn.Close()
	}
	return errors.Join(sendHeader(ctx, conn), conn.Close())
}

func (c *Checker) checkHTTP(ctx context.Context, addr netip.AddrPort, t Target) error {
	check, transport := t.Check, c.http1
	if t.H2C && addr == t.Addr && t.Proxy == mesh.ProxyOff {
		transport = c.h2c
	}
	u, err := url.ParseRequestURI(check.Path)
	if err != nil {
		return err
	}
	u.Scheme, u.Host = "http", addr.String()
	req := &http.Request{Method: http.MethodGet, URL: u, Host: check.Host, Header: http.Header{"User-Agent": {"edgeproxy-health"}}}
	if t.HTTPS {
		req.Header.Set("X-Forwarded-Proto", "https")
	}
	resp, err := transport.RoundTrip(req.WithContext(ctx))
	if err != nil {
		return err
	}
	_ = resp.Body.Close() // without keep-alive this closes the connection, even if the body goes on
	if resp.StatusCode < check.From || resp.StatusCode >= check.Below {
		return fmt.Errorf("%w %d", errStatus, resp.StatusCode)
	}
	return nil
}

// errorReason returns the cause of the error in a few words, without the backend's address.
func errorReason(err error) string {
	if e, ok := errors.AsType[syscall.Errno](err); ok {
		return e.Error()
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return "closed without an answer"
	}
	var cause error = err
	for next := errors.Unwrap(cause); next != nil && !errors.Is(cause, errStatus); next = errors.Unwrap(cause) {
		cause = next
	}
	text := strings.ToValidUTF8(cause.Error(), "?")
	if len(text) > health.MaxWhy {
		text = strings.ToValidUTF8(text[:health.MaxWhy], "")
	}
	return text
}
