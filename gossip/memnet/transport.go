package memnet

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/memberlist"
)

const (
	maxPacketSize   = 65507 // largest payload of a UDP packet over IPv4
	packetQueueSize = 1024  // received packets that are not read yet; more are dropped, as with a full socket buffer
)

// Transport is a memberlist transport for one port of a host.
type Transport struct {
	host         *Host
	addr         netip.AddrPort
	listener     *listener
	packets      chan *memberlist.Packet
	streams      chan net.Conn
	shutdownOnce sync.Once
	stopped      chan struct{}
	acceptor     sync.WaitGroup
}

var _ memberlist.NodeAwareTransport = (*Transport)(nil)

// Transport listens for packets and streams on this port, or on a free port if it is 0. It panics
// if the port is in use; use Listen to get an error instead.
func (h *Host) Transport(port uint16) *Transport {
	l, err := h.listen(port)
	if err != nil {
		panic(fmt.Sprintf("memnet: transport on %s:%d: %v", h.addr, port, err))
	}
	t := &Transport{
		host: h, addr: l.addr, listener: l,
		packets: make(chan *memberlist.Packet, packetQueueSize),
		streams: make(chan net.Conn),
		stopped: make(chan struct{}),
	}
	h.mu.Lock()
	h.transports[t.addr.Port()] = t
	h.mu.Unlock()
	t.acceptor.Go(t.acceptStreams)
	return t
}

func (t *Transport) acceptStreams() {
	for {
		c, err := t.listener.Accept()
		if err != nil {
			return
		}
		select {
		case t.streams <- c:
		case <-t.stopped:
			_ = c.Close()
		}
	}
}

// Addr returns the address that the transport listens on.
func (t *Transport) Addr() netip.AddrPort { return t.addr }

// FinalAdvertiseAddr returns the address that memberlist should advertise: ip and port, or if ip is
// "" the transport's own.
func (t *Transport) FinalAdvertiseAddr(ip string, port int) (net.IP, int, error) {
	if ip == "" {
		return t.addr.Addr().AsSlice(), int(t.addr.Port()), nil
	}
	a, err := netip.ParseAddr(ip)
	if err != nil {
		return nil, 0, fmt.Errorf("cannot advertise this POP's address: %w", err)
	}
	return a.Unmap().AsSlice(), port, nil
}

// WriteTo sends a packet. The packet may arrive late, twice or not at all.
func (t *Transport) WriteTo(b []byte, addr string) (time.Time, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return time.Time{}, fmt.Errorf("cannot send a gossip packet to %s: %w", addr, err)
	}
	select {
	case <-t.stopped:
		return time.Time{}, net.ErrClosed
	default:
	}
	if len(b) > maxPacketSize {
		return time.Time{}, &net.OpError{Op: "write", Net: "udp", Addr: net.UDPAddrFromAddrPort(to), Err: syscall.EMSGSIZE}
	}
	t.host.net.send(t.addr, to, append([]byte(nil), b...))
	return time.Now(), nil
}

// WriteToAddress is WriteTo. It ignores the node's name.
func (t *Transport) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	return t.WriteTo(b, a.Addr)
}

// PacketCh returns the channel for incoming packets.
func (t *Transport) PacketCh() <-chan *memberlist.Packet { return t.packets }

// DialTimeout opens a stream.
func (t *Transport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return t.host.dial(ctx, t.stopped, addr)
}

// DialAddressTimeout is DialTimeout. It ignores the node's name.
func (t *Transport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	return t.DialTimeout(a.Addr, timeout)
}

// StreamCh returns the channel for incoming streams.
func (t *Transport) StreamCh() <-chan net.Conn { return t.streams }

// Shutdown frees the port and stops accepting. It does not close open streams; the caller must do
// that.
func (t *Transport) Shutdown() error {
	t.shutdownOnce.Do(func() {
		close(t.stopped)
		t.host.mu.Lock()
		delete(t.host.transports, t.addr.Port())
		t.host.mu.Unlock()
		_ = t.listener.Close()
	})
	t.acceptor.Wait()
	return nil
}

// send sends a packet, unless it is lost.
func (n *Net) send(from, to netip.AddrPort, b []byte) {
	id := linkID{from.Addr(), to.Addr()}
	n.mu.Lock()
	if n.closed || n.cuts[id] {
		n.mu.Unlock()
		return
	}
	link := n.linkLocked(id)
	copies := 1
	if n.chanceLocked(link.Loss) {
		copies--
	}
	if n.chanceLocked(link.Duplicate) {
		copies++
	}
	delays := make([]time.Duration, copies)
	for i := range delays {
		delays[i] = n.delayLocked(link)
		if n.chanceLocked(link.Reorder) { // delayed by up to another latency, so that later packets may overtake it
			delays[i] += time.Millisecond + time.Duration(n.random.Int64N(int64(link.Latency+link.Jitter)+1))
		}
	}
	n.mu.Unlock()
	for _, d := range delays {
		if d <= 0 {
			n.deliver(from, to, b)
			continue
		}
		time.AfterFunc(d, func() { n.deliver(from, to, b) })
	}
}

// deliver passes a packet to the transport at its destination. It drops the packet if the link has
// been cut in the meantime, if there is no transport, or if its queue is full. Each copy has its
// own buffer, because memberlist decrypts in place.
func (n *Net) deliver(from, to netip.AddrPort, b []byte) {
	n.mu.Lock()
	h, lost := n.hosts[to.Addr()], n.closed || n.cuts[linkID{from.Addr(), to.Addr()}]
	n.mu.Unlock()
	if h == nil || lost {
		return
	}
	h.mu.Lock()
	t := h.transports[to.Port()]
	h.mu.Unlock()
	if t == nil {
		return
	}
	p := &memberlist.Packet{Buf: append([]byte(nil), b...), From: net.UDPAddrFromAddrPort(from), Timestamp: time.Now()}
	select {
	case t.packets <- p:
	default:
	}
}
