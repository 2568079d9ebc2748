package membership

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/sys"
	"github.com/hashicorp/memberlist"
)

const (
	receiveBuffer    = 2 << 20 // that the kernel may buffer while memberlist is busy
	portAttempts     = 20      // to find a port that is free for TCP and for UDP
	acceptRetryDelay = 100 * time.Millisecond
)

// socketTransport is a memberlist transport over UDP and TCP on the same port. Unlike memberlist's
// own, it returns errors with their cause, cancels dials at Shutdown, and allocates only the size
// of a packet for it instead of 64 KiB.
type socketTransport struct {
	tcp          *net.TCPListener
	udp          *net.UDPConn
	dialAddr     func(addr string) string // Config.Via; never nil
	packets      chan *memberlist.Packet
	streams      chan net.Conn
	shutdownOnce sync.Once
	stopping     chan struct{}
	readers      sync.WaitGroup
}

// listenSockets binds a TCP and a UDP socket to the same port and starts to read from them. If the
// port is 0 it looks for one that is free for both. Shutdown closes the sockets.
func listenSockets(bind netip.AddrPort, dialAddr func(addr string) string) (*socketTransport, error) {
	if dialAddr == nil {
		dialAddr = func(addr string) string { return addr }
	}
	var tcp *net.TCPListener
	var udp *net.UDPConn
	var err error
	for range portAttempts {
		if tcp, err = net.ListenTCP("tcp", net.TCPAddrFromAddrPort(bind)); err != nil {
			break
		}
		addr := netip.AddrPortFrom(bind.Addr(), uint16(tcp.Addr().(*net.TCPAddr).Port))
		if udp, err = net.ListenUDP("udp", net.UDPAddrFromAddrPort(addr)); err == nil {
			break
		}
		_ = tcp.Close()
		if bind.Port() != 0 {
			break
		}
	}
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return nil, fmt.Errorf("cannot listen for gossip on %s: %w: stop the program that uses the port, or choose another port", bind, err)
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return nil, fmt.Errorf("cannot listen for gossip on %s: %w: this machine does not have that address (behind NAT, bind 0.0.0.0 and advertise the public address)", bind, err)
	case err != nil:
		return nil, fmt.Errorf("cannot listen for gossip on %s: %w", bind, err)
	}
	_ = udp.SetReadBuffer(receiveBuffer) // the kernel may set a smaller size
	s := &socketTransport{
		tcp: tcp, udp: udp, dialAddr: dialAddr,
		packets:  make(chan *memberlist.Packet),
		streams:  make(chan net.Conn),
		stopping: make(chan struct{}),
	}
	s.readers.Go(s.acceptStreams)
	s.readers.Go(s.readPackets)
	return s, nil
}

func (s *socketTransport) addr() netip.AddrPort {
	a := s.tcp.Addr().(*net.TCPAddr).AddrPort()
	return netip.AddrPortFrom(a.Addr().Unmap(), a.Port())
}

// acceptStreams passes incoming connections on until Shutdown.
func (s *socketTransport) acceptStreams() {
	for {
		c, err := s.tcp.Accept()
		if err != nil {
			select {
			case <-s.stopping:
				return
			case <-time.After(acceptRetryDelay): // probably out of file descriptors
				continue
			}
		}
		select {
		case s.streams <- c:
		case <-s.stopping:
			_ = c.Close()
		}
	}
}

// readPackets passes incoming packets on until Shutdown.
func (s *socketTransport) readPackets() {
	buf := make([]byte, 1<<16)
	for {
		n, from, err := s.udp.ReadFromUDPAddrPort(buf)
		now := time.Now()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil || n == 0 {
			continue // an ICMP error for a packet that was sent
		}
		from = netip.AddrPortFrom(from.Addr().Unmap(), from.Port())
		p := &memberlist.Packet{Buf: append([]byte(nil), buf[:n]...), From: net.UDPAddrFromAddrPort(from), Timestamp: now}
		select {
		case s.packets <- p:
		case <-s.stopping:
			return
		}
	}
}

func (s *socketTransport) FinalAdvertiseAddr(ip string, port int) (net.IP, int, error) {
	a, err := netip.ParseAddr(ip)
	if err != nil {
		return nil, 0, fmt.Errorf("cannot advertise %q as this POP's address: %w", ip, err)
	}
	return a.Unmap().AsSlice(), port, nil
}

func (s *socketTransport) WriteTo(b []byte, addr string) (time.Time, error) {
	to, err := netip.ParseAddrPort(s.dialAddr(addr))
	if err != nil {
		return time.Time{}, fmt.Errorf("cannot send a gossip packet to %s: %w", addr, err)
	}
	_, err = s.udp.WriteToUDPAddrPort(b, to)
	return time.Now(), err
}

func (s *socketTransport) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	return s.WriteTo(b, a.Addr)
}

func (s *socketTransport) PacketCh() <-chan *memberlist.Packet { return s.packets }
func (s *socketTransport) StreamCh() <-chan net.Conn           { return s.streams }

// DialTimeout dials addr, or the address that Config.Via returns for it. Shutdown cancels it.
func (s *socketTransport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer cancel()
	watcher.Go(func() {
		select {
		case <-s.stopping:
			cancel()
		case <-ctx.Done():
		}
	})
	// Small segments cost these short exchanges little, and pass a path that drops large packets.
	d := net.Dialer{ControlContext: sys.LimitSegments}
	return d.DialContext(sys.WithSmallSegments(ctx), "tcp", s.dialAddr(addr))
}

func (s *socketTransport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	return s.DialTimeout(a.Addr, timeout)
}

// Shutdown closes the sockets and waits for their goroutines. Later calls return nil.
func (s *socketTransport) Shutdown() error {
	var err error
	s.shutdownOnce.Do(func() {
		close(s.stopping)
		err = errors.Join(s.tcp.Close(), s.udp.Close())
	})
	s.readers.Wait()
	return err
}
