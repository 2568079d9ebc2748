package proxy

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/proxy/dialer"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"
)

// allImplementations returns the implementations, and the goroutine relay with backends
// that are reached through an overlay.
func allImplementations() []implementation {
	return append(slices.Clone(implementations), implementation{"in process", func(cfg Config, r *route.Router, g Geo, log zerolog.Logger) relayUnderTest {
		cfg.Relay, cfg.Overlay = Goroutines, fullOverlay{}
		return counting{New(cfg, r, g, log)}
	}})
}

// fullOverlay is an overlay that reaches every backend. It uses the kernel's
// connections and hides their descriptors.
type fullOverlay struct{}

func (fullOverlay) Reaches(netip.Addr) bool { return true }

func (fullOverlay) DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	c, err := new(net.Dialer).DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	raw, err := c.(*net.TCPConn).SyscallConn()
	return &overlayConn{Conn: c, tcp: c.(*net.TCPConn), raw: raw}, err
}

type overlayConn struct {
	net.Conn
	tcp   *net.TCPConn
	raw   syscall.RawConn
	ended atomic.Bool // by CloseWrite
}

func (h *overlayConn) SetLinger(seconds int) error { return h.tcp.SetLinger(seconds) }

func (h *overlayConn) CloseWrite() error {
	h.ended.Store(true)
	return h.tcp.CloseWrite()
}

// Read never reports a reset as io.EOF, as Overlay requires: the kernel may have
// reported the reset to a write. See direction.srcEndError.
func (h *overlayConn) Read(b []byte) (int, error) {
	n, err := h.tcp.Read(b)
	if err == io.EOF && !h.ended.Load() {
		cut := false
		_ = h.raw.Control(func(fd uintptr) { cut = poll(int(fd))&(unix.POLLHUP|unix.POLLERR) == unix.POLLHUP })
		if cut && !h.ended.Load() {
			err = syscall.ECONNRESET
		}
	}
	return n, err
}

// tardyOverlay is a fullOverlay whose writes return long after the backend has got the bytes, as on a busy machine.
type tardyOverlay struct{ fullOverlay }

func (o tardyOverlay) DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	c, err := o.fullOverlay.DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return tardyConn{c.(*overlayConn)}, nil
}

type tardyConn struct{ *overlayConn }

func (c tardyConn) Write(b []byte) (int, error) {
	defer time.Sleep(10 * time.Millisecond)
	return c.overlayConn.Write(b)
}

// The relay follows a dialogue also if each answer arrives before the write of its question has returned.
func TestAnswersThatOvertakeTheWrite(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	newRelay := func(cfg Config, r *route.Router, g Geo, log zerolog.Logger) relayUnderTest {
		cfg.Relay, cfg.Overlay = Goroutines, tardyOverlay{}
		return counting{New(cfg, r, g, log)}
	}
	caseTurnedAway(t, func(t testing.TB, s setup) *relay { return start(t, newRelay, s) })
}

// linkTo is a Links that reaches one backend.
type linkTo struct{ backend netip.AddrPort }

func (t linkTo) Dial(ctx context.Context, _, _ string) (net.Conn, error) {
	return fullOverlay{}.DialContext(ctx, "tcp", t.backend.String())
}

func (linkTo) DialEarly(context.Context, string, string, dialer.Early) (net.Conn, error) {
	return nil, errors.ErrUnsupported
}

func (linkTo) LinkID(string) uint32               { return 0 }
func (linkTo) Ping(context.Context, string) error { return nil }
func (linkTo) Active() int64                      { return 0 }

// TestPickedOnce: a backend that only another POP reaches is picked once for each connection, so
// that its share is that of any backend.
func TestPickedOnce(t *testing.T) {
	const clients = 10
	b := newBackend(t, echo)
	for _, impl := range implementations {
		targets := []target{{id: "far", addr: b.addr}}
		r := start(t, impl.make, setup{Links: linkTo{b.addr}, targets: targets})
		snap := snapshot(t, targets)
		meshtest.EditBackends(&snap.Backends, func(all []mesh.Backend) { all[0].At, all[0].Through = "other", "other" })
		r.router.Update(snap, time.Now())
		for range clients {
			c, err := net.Dial("tcp", r.addr.String())
			if err != nil {
				t.Fatal(err)
			}
			_, _ = io.WriteString(c, "x")
			if _, err := io.ReadFull(c, make([]byte, 1)); err != nil {
				t.Fatal(err)
			}
			c.Close()
		}
		r.waitIdle(t)
		picks := uint64(0)
		for _, n := range r.slot(t, "far").Picks {
			picks += n
		}
		if picks != clients {
			t.Errorf("%s: %d picks for %d connections", impl.name, picks, clients)
		}
	}
}
