package memnet

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"
)

const (
	backlog        = 128         // connections that wait for Accept; more get no answer
	synInterval    = time.Second // Linux repeats the first four SYN packets after one second each
	connectTimeout = 2 * time.Minute
	firstFreePort  = 40000 // port 0 means the next free one from here on
)

// Host is a host with one IP address.
type Host struct {
	net  *Net
	addr netip.Addr

	mu         sync.Mutex
	listeners  map[uint16]*listener
	transports map[uint16]*Transport
	nextPort   uint16
}

// Addr returns the host's IP address.
func (h *Host) Addr() netip.Addr { return h.addr }

// Listen returns a listener for streams on this port, or on a free port if it is 0. It returns an
// error if the port is in use.
func (h *Host) Listen(port uint16) (net.Listener, error) {
	return h.listen(port)
}

func (h *Host) listen(port uint16) (*listener, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if port == 0 {
		port = h.freePortLocked()
	}
	addr := netip.AddrPortFrom(h.addr, port)
	if h.listeners[port] != nil {
		return nil, &net.OpError{Op: "listen", Net: "tcp", Addr: net.TCPAddrFromAddrPort(addr), Err: syscall.EADDRINUSE}
	}
	l := &listener{host: h, addr: addr, queue: make(chan *conn, backlog), closed: make(chan struct{})}
	h.listeners[port] = l
	return l, nil
}

func (h *Host) freePortLocked() uint16 {
	for {
		h.nextPort++
		p := firstFreePort + h.nextPort%20000
		if h.listeners[p] == nil && h.transports[p] == nil {
			return p
		}
	}
}

func (h *Host) listenerOn(port uint16) *listener {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.listeners[port]
}

// Dial opens a stream to an address like "10.0.0.1:7947". That takes a round trip. If there is no
// listener it returns ECONNREFUSED. If the link is cut it tries again until ctx ends, but at most
// for two minutes.
func (h *Host) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return h.dial(ctx, nil, addr)
}

func (h *Host) dial(ctx context.Context, stop <-chan struct{}, addr string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, fmt.Errorf("cannot dial %s: %w", addr, err)
	}
	dialError := func(err error) (net.Conn, error) {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Addr: net.TCPAddrFromAddrPort(to), Err: err}
	}
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	for {
		c, err := h.tryConnect(ctx, stop, to)
		if c != nil {
			return c, nil
		}
		if err == nil { // no answer
			err = h.net.sleep(ctx, stop, synInterval)
		}
		if errors.Is(err, context.DeadlineExceeded) {
			return dialError(os.ErrDeadlineExceeded) // a net.Error whose Timeout method returns true, as that of a real connection
		}
		if err != nil {
			return dialError(err)
		}
	}
}

// tryConnect sends one SYN. It returns nil, nil if there will be no answer.
func (h *Host) tryConnect(ctx context.Context, stop <-chan struct{}, to netip.AddrPort) (net.Conn, error) {
	forward, backward := linkID{h.addr, to.Addr()}, linkID{to.Addr(), h.addr}
	if err := h.net.sleep(ctx, stop, h.net.segmentDelay(forward)); err != nil {
		return nil, err
	}
	if up, _ := h.net.isUp(forward); !up {
		return nil, nil
	}
	h.net.mu.Lock()
	peer := h.net.hosts[to.Addr()]
	h.net.mu.Unlock()
	if peer == nil {
		return nil, nil // no such host, so no answer
	}
	l := peer.listenerOn(to.Port())
	if err := h.net.sleep(ctx, stop, h.net.segmentDelay(backward)); err != nil {
		return nil, err
	}
	if up, _ := h.net.isUp(backward); !up {
		return nil, nil
	}
	if l == nil {
		return nil, syscall.ECONNREFUSED
	}
	h.mu.Lock()
	from := netip.AddrPortFrom(h.addr, h.freePortLocked())
	h.mu.Unlock()
	client, server := newStream(h.net, from, to)
	select {
	case <-l.closed:
		return nil, syscall.ECONNREFUSED
	case l.queue <- server:
		if l.isClosed() { // closed in the meantime, so Accept will not return it
			_ = server.Close()
		}
		return client, nil
	default:
		return nil, nil // backlog full
	}
}

// sleep waits for d. It returns an error if ctx ends, stop is closed or the network is closed
// before that.
func (n *Net) sleep(ctx context.Context, stop <-chan struct{}, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-stop:
	case <-n.done:
	}
	return net.ErrClosed
}

type listener struct {
	host      *Host
	addr      netip.AddrPort
	queue     chan *conn
	closeOnce sync.Once
	closed    chan struct{}
}

func (l *listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.addr) }

func (l *listener) Accept() (net.Conn, error) {
	select {
	case <-l.closed:
	case <-l.host.net.done:
	case c := <-l.queue:
		return c, nil
	}
	return nil, &net.OpError{Op: "accept", Net: "tcp", Addr: l.Addr(), Err: net.ErrClosed}
}

func (l *listener) isClosed() bool {
	select {
	case <-l.closed:
		return true
	default:
		return false
	}
}

// Close frees the port and closes the connections that wait for Accept.
func (l *listener) Close() error {
	l.closeOnce.Do(func() {
		close(l.closed)
		l.host.mu.Lock()
		delete(l.host.listeners, l.addr.Port())
		l.host.mu.Unlock()
		for {
			select {
			case c := <-l.queue:
				_ = c.Close()
				continue
			default:
			}
			return
		}
	})
	return nil
}
