package checker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/health"
	"github.com/edgeproxy/edgeproxy/internal/sys"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/dialer"
	proxyproto "github.com/pires/go-proxyproto"
)

var errStatus = ErrStatus

// Check makes one check, which is not counted. It returns nil if the backend passes.
func (c *Checker) Check(ctx context.Context, t Target) error {
	_, err := c.check(ctx, t)
	return err
}

// check is Check. It also returns where the backend redirects to, if it passes only by that redirect.
func (c *Checker) check(ctx context.Context, t Target) (redirect string, err error) {
	ctx, cancel := context.WithTimeout(ctx, t.Check.Timeout)
	defer cancel()
	if t.PHP != "" && c.tryPHP != nil {
		if err := c.tryPHP(ctx, t.PHP); sys.IsExhausted(err) {
			return "", err
		} else if err != nil {
			return "", errors.New("PHP: " + errorReason(err))
		}
	}
	switch t = t.atCheckedPort(); {
	case t.Check.IsHTTP():
		redirect, err = c.checkHTTP(ctx, t)
	case t.Check.IsGRPC():
		err = c.checkGRPC(ctx, t)
	case t.Check.HasText():
		err = c.checkText(ctx, t)
	default:
		err = c.checkTCP(ctx, t)
	}
	deadline, _ := ctx.Deadline() // the connect's own deadline can fire before ctx ends
	if err == nil || time.Now().Before(deadline) || errors.Is(err, ErrMismatch) {
		return redirect, err
	}
	timeout := fmt.Errorf("%w within %s", ErrTimeout, t.Check.Timeout)
	if IsConnectError(err) {
		return "", connectError{timeout}
	}
	return "", timeout
}

// connectError marks the error of a check that got no connection.
type connectError struct{ error }

func (e connectError) Unwrap() error { return e.error }

// IsConnectError reports whether a check has failed because it got no connection.
func IsConnectError(err error) bool { return errors.As(err, new(connectError)) }

// atCheckedPort returns the target at the port of its check. Another port has its own protocol.
func (t Target) atCheckedPort() Target {
	if t.Check.Port != 0 && t.Check.Port != t.Addr.Port() {
		if t.Transport.IsSocket() {
			t.Addr = netip.MustParseAddrPort("127.0.0.1:0")
		}
		t.Addr = netip.AddrPortFrom(t.Addr.Addr(), t.Check.Port)
		t.Transport, t.Proxy, t.H2C = mesh.Transport{}, mesh.ProxyOff, false
	}
	return t
}

// protocol returns the version of HTTP that the check speaks or asks for, or "".
func (t Target) protocol() string {
	hasOwnTLS := t.Check.Kind == mesh.CheckHTTPS && !t.Transport.IsTLS()
	switch {
	case t.Check.IsGRPC(), t.H2C && t.Proxy == mesh.ProxyOff && !hasOwnTLS:
		return dialer.HTTP2
	case t.Check.IsHTTP():
		return dialer.HTTP1
	}
	return ""
}

// host returns the host for the URL of a check.
func (t Target) host() string {
	if t.Transport.IsSocket() {
		return cmp.Or(t.Check.Host, "localhost")
	}
	return cmp.Or(t.Check.Host, t.Addr.String())
}

// dial connects to a backend as its clients do.
func (c *Checker) dial(ctx context.Context, t Target) (dialer.Conn, error) {
	conn, _, err := c.dialer.Dial(ctx, dialer.Target{Endpoint: mesh.Endpoint{Addr: t.Addr, Transport: t.Transport}, Protocol: t.protocol()})
	if err != nil {
		return nil, connectError{err}
	}
	return conn, nil
}

// sendHeader sends the PROXY header that the backend expects, if any.
func sendHeader(conn net.Conn, v mesh.ProxyVersion) error {
	if v == mesh.ProxyOff {
		return nil
	}
	_, err := conn.Write(ownHeader(conn, v)) // a new connection has room for it
	return err
}

// ownHeader returns the PROXY header of a check. Version 1 names the connection's own addresses, as its specification
// advises, because servers such as Postfix reject UNKNOWN. For a Unix socket they are loopback addresses.
func ownHeader(conn net.Conn, v mesh.ProxyVersion) []byte {
	if v != mesh.ProxyV1 {
		return v.Local()
	}
	tcpAddr := func(addr net.Addr) net.Addr {
		if tcp, ok := addr.(*net.TCPAddr); ok {
			return tcp
		}
		return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 1}
	}
	header, _ := proxyproto.HeaderProxyFromAddrs(1, tcpAddr(conn.LocalAddr()), tcpAddr(conn.RemoteAddr())).Format() // both are valid
	return header
}

// unseenKey is the context key of a *bool, which DelayACK sets to true if the server's
// program will not see the connection.
type unseenKey struct{}

// checkTCP returns nil if the backend accepts a connection. The server must not take the check for a
// broken client: it sees no connection at all, or one that is closed in the ordinary way.
func (c *Checker) checkTCP(ctx context.Context, t Target) error {
	if !t.Transport.IsPlainTCP() {
		_, err := c.connect(ctx, t) // it is closed when the check ends
		return err
	}
	unseen := false
	conn, err := c.dial(context.WithValue(ctx, unseenKey{}, &unseen), t)
	if err != nil {
		return err
	}
	if unseen && conn.SetLinger(0) == nil {
		return conn.Close()
	}
	return errors.Join(sendHeader(conn, t.Proxy), conn.Close())
}

// errorReason returns the cause of the error in a few words, without the backend's address.
func errorReason(err error) string {
	if e, ok := errors.AsType[syscall.Errno](err); ok {
		return e.Error()
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return "connection closed without an answer"
	}
	if errors.Is(err, ErrTimeout) {
		return err.Error()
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
