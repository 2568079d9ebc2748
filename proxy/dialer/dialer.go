// Package dialer connects to the endpoint of a backend: directly, by the overlay or through another POP.
//
//	d := &dialer.Dialer{Overlay: overlay, Links: links, Sockets: sockets}
//	conn, rtt, err := d.Dial(ctx, dialer.To(backend))
//
// The goroutine relay, HTTP, the far end of a link and the health checks all use it, so they succeed and fail alike.
// A kind of endpoint has one file: socket.go, tls.go. The caller chooses the backend, sets the time limit and counts the result.
package dialer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// Dialer connects to backends. It is safe for concurrent use. Each field may be left out. The connections that its
// fields make must implement Conn.
type Dialer struct {
	TCP        func(ctx context.Context, network, addr string) (net.Conn, error) // nil: the kernel's, with keep-alive
	Overlay    Overlay
	Links      Links
	EarlyLinks EarlyLinks // nil: no early data
	Sockets    Sockets    // nil: no Unix socket is allowed

	// ResumesTLS saves the full handshake with a known backend. A check must not, or it would miss a new certificate.
	ResumesTLS bool
	tlsConfigs tlsConfigs
}

// Overlay connects to addresses that the kernel cannot reach.
type Overlay interface {
	Reaches(netip.Addr) bool
	DialContext(ctx context.Context, network, addr string) (net.Conn, error)
}

// Links connect to backends through other POPs.
type Links interface {
	Dial(ctx context.Context, pop, backend string) (net.Conn, error)
}

// EarlyLinks connect as Links do, and send data together with the request to connect.
type EarlyLinks interface {
	DialEarly(ctx context.Context, pop, backend string, early Early) (net.Conn, error)
}

// Early is the data that goes to another POP before its answer, which saves a round trip.
type Early struct {
	// First must be safe to repeat: it may reach the backend more than once, and also if the dial fails.
	First []byte
	// More may be nil. It runs while the dial waits, writes at most 32 KB that must not be repeated, and returns when
	// its context ends. If the peer refuses them, it may be called again and must then write them again.
	More func(context.Context, io.Writer)
	// AnswerBy lets a dial wait beyond its deadline, while the link lives, once More has written. It may be zero.
	AnswerBy time.Time
}

// Target is what a Dialer connects to.
type Target struct {
	Endpoint mesh.Endpoint
	Through  string // the POP or region that connects to it; "": this POP
	ID       string // of the backend, for that POP
	Protocol string // that a TLS handshake offers by ALPN; "": none

	TakesSlot bool // the connection is that of a TCP client, which may get ErrFull
}

// To returns the target for a backend.
func To(b *mesh.Backend) Target { return Target{Endpoint: b.Endpoint(), Through: b.Through, ID: b.ID} }

// KeepIdle is the quiet time after which the kernel sends the first keep-alive probe to a backend.
const KeepIdle = time.Minute

// kernel probes a silent backend after KeepIdle, and gives it up after about two more.
var kernel = net.Dialer{KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: KeepIdle, Interval: 15 * time.Second, Count: -1}}

// Dial returns a connection that is ready for a client's bytes. rtt is the time until the backend accepted it.
func (d *Dialer) Dial(ctx context.Context, to Target) (_ Conn, rtt time.Duration, _ error) {
	return d.DialWithHandshake(ctx, ctx, to)
}

// DialWithHandshake is Dial with a separate context for the TLS handshake.
func (d *Dialer) DialWithHandshake(ctx, handshake context.Context, to Target) (_ Conn, rtt time.Duration, _ error) {
	began := time.Now()
	conn, err := asConn(d.connect(ctx, to))
	rtt = time.Since(began)
	if err == nil && to.Endpoint.Transport.IsTLS() {
		conn, err = d.startTLS(handshake, conn, to)
	}
	return conn, rtt, err
}

func (d *Dialer) connect(ctx context.Context, to Target) (net.Conn, error) {
	switch e := to.Endpoint; {
	case to.Through != "" && d.Links == nil:
		return nil, fmt.Errorf("this POP has no link to POP %s", to.Through)
	case to.Through != "":
		return d.Links.Dial(ctx, to.Through, to.linkRequest())
	case e.Transport.IsSocket():
		return d.DialSocket(ctx, e.Transport.Spec().Socket)
	case d.Overlay != nil && d.Overlay.Reaches(e.Addr.Addr()):
		return d.Overlay.DialContext(ctx, "tcp", e.Addr.String())
	case d.TCP != nil:
		return d.TCP(ctx, "tcp", e.Addr.String())
	default:
		// DialTCP cannot leave out the local address: it binds the socket to port 0 first, and the kernel then
		// searches a port that is free for all destinations (measured: 900 µs a connect with 20,000 in use).
		return kernel.DialContext(ctx, "tcp", e.Addr.String())
	}
}

// CanSendEarly reports whether DialEarly works for a target.
func (d *Dialer) CanSendEarly(to Target) bool {
	return d.EarlyLinks != nil && to.Through != "" && !to.Endpoint.Transport.IsTLS()
}

// DialEarly is Dial, but sends data to the other POP together with the request to connect. If what early.More has
// written may have arrived, the error has the method MaybeDelivered.
func (d *Dialer) DialEarly(ctx context.Context, to Target, early Early) (_ Conn, rtt time.Duration, _ error) {
	if !d.CanSendEarly(to) {
		return nil, 0, errors.New("internal error: this backend takes no early data")
	}
	began := time.Now()
	conn, err := asConn(d.EarlyLinks.DialEarly(ctx, to.Through, to.linkRequest(), early))
	return conn, time.Since(began), err
}

// DialForLink connects the client of another POP to an endpoint of this one. That POP makes the TLS handshake.
func (d *Dialer) DialForLink(ctx context.Context, e mesh.Endpoint) (KernelConn, error) {
	conn, err := d.connect(ctx, Target{Endpoint: e})
	if err != nil {
		return nil, err
	}
	socket, ok := conn.(KernelConn)
	if !ok {
		conn.Close()
		return nil, fmt.Errorf("internal error: a link cannot relay a connection of type %T", conn)
	}
	if e.Transport.IsTLS() {
		return &tlsOnlyConn{KernelConn: socket}, nil
	}
	return socket, nil
}
