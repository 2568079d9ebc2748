package checker

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"syscall"

	"github.com/edgeproxy/edgeproxy/health"
	"github.com/edgeproxy/edgeproxy/mesh"
)

var errStatus = errors.New("status")

// Check makes one check, which is not counted. It returns nil if the backend passes.
func (c *Checker) Check(ctx context.Context, t Target) error {
	_, err := c.check(ctx, t)
	return err
}

// check is Check. It also returns where the backend redirects to, if it passes only by that redirect.
func (c *Checker) check(ctx context.Context, t Target) (redirect string, err error) {
	ctx, cancel := context.WithTimeout(ctx, t.Check.Timeout)
	defer cancel()
	addr := t.Addr
	if t.Check.Port != 0 {
		addr = netip.AddrPortFrom(addr.Addr(), t.Check.Port)
	}
	if t.Check.Port == 0 || t.Check.Port == t.Addr.Port() {
		ctx = context.WithValue(ctx, proxyKey{}, t.Proxy)
	}
	switch {
	case t.Check.IsHTTP():
		redirect, err = c.checkHTTP(ctx, addr, t)
	case t.Check.IsGRPC():
		err = c.checkGRPC(ctx, addr, t.Check)
	default:
		err = c.checkTCP(ctx, addr)
	}
	if err != nil && ctx.Err() == context.DeadlineExceeded {
		return "", fmt.Errorf("no answer within %s", t.Check.Timeout)
	}
	return redirect, err
}

// proxyKey is the context key of the mesh.ProxyVersion that the backend expects.
type proxyKey struct{}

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

// errorReason returns the cause of the error in a few words, without the backend's address.
func errorReason(err error) string {
	if e, ok := errors.AsType[syscall.Errno](err); ok {
		return e.Error()
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return "connection closed without an answer"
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
