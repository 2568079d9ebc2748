package nameserver

import (
	"context"
	"net"
	"net/netip"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"
	"golang.org/x/sync/errgroup"
)

// udpServer serves one socket. The goroutine that reads a query also answers it. Only forwarded
// queries get a goroutine of their own.
type udpServer struct {
	*Server
	conn       net.PacketConn
	wildcard   *net.UDPConn    // conn if it is bound to all addresses: responses must come from the address that was asked
	forwardCtx context.Context // for forwarded queries, see Serve
	forwarding *sync.WaitGroup // forwarded queries in progress
	readers    readers
}

const (
	// A socket starts with one reader, and gets more only while that one cannot keep up. If two
	// goroutines wait for the same socket, each packet wakes both, which doubles the cost of an
	// answer.
	maxReaders    = 4
	readerBusy    = 20 * time.Microsecond // if a read takes less, the packet was already waiting
	readerBacklog = 50                    // after this many waiting packets in a row, another reader starts
	readerIdle    = time.Millisecond      // a reader that has waited longer ends, unless it is the only one
)

// readers counts the goroutines that read from a socket.
type readers struct{ count atomic.Int32 }

// add adds a reader. It returns false if there are enough.
func (r *readers) add() bool {
	if r.count.Add(1) <= int32(min(maxReaders, runtime.GOMAXPROCS(0))) {
		return true
	}
	r.count.Add(-1)
	return false
}

// remove removes a reader. It returns false if it is the last one, which must stay.
func (r *readers) remove() bool {
	if r.count.Add(-1) > 0 {
		return true
	}
	r.count.Add(1)
	return false
}

// newUDPServer returns a server for conn. It returns an error if conn is bound to all addresses and does
// not report which one a packet was sent to.
func newUDPServer(s *Server, conn net.PacketConn, forwardCtx context.Context, forwarding *sync.WaitGroup) (*udpServer, error) {
	u := &udpServer{Server: s, conn: conn, forwardCtx: forwardCtx, forwarding: forwarding}
	c, is := conn.(*net.UDPConn)
	if !is {
		return u, nil
	}
	_ = c.SetReadBuffer(1 << 20) // for bursts; the system may allow less
	if addr := c.LocalAddr().(*net.UDPAddr).AddrPort().Addr(); !addr.IsUnspecified() || runtime.GOOS == "darwin" {
		return u, nil // on darwin, sending from a chosen address unbinds the socket
	}
	err6 := ipv6.NewPacketConn(c).SetControlMessage(ipv6.FlagDst|ipv6.FlagInterface, true)
	err4 := ipv4.NewPacketConn(c).SetControlMessage(ipv4.FlagDst|ipv4.FlagInterface, true)
	if err6 != nil && err4 != nil {
		return nil, err4
	}
	u.wildcard = c
	return u, nil
}

// serve answers queries until ctx ends.
func (u *udpServer) serve(ctx context.Context) error {
	stop := context.AfterFunc(ctx, func() { _ = u.conn.SetReadDeadline(time.Unix(1, 0)) })
	defer stop()
	var g errgroup.Group
	u.readers.count.Store(1)
	g.Go(func() error { return u.readQueries(ctx, &g) })
	return g.Wait()
}

// readQueries answers queries until ctx ends, or until the other readers are enough. It starts
// another reader if it cannot keep up.
func (u *udpServer) readQueries(ctx context.Context, g *errgroup.Group) error {
	buf := make([]byte, dns.MaxMsgSize)
	for backlog, stop := 0, false; !stop; {
		waitStart := time.Now()
		n, from, send, err := u.receive(buf)
		switch {
		case err != nil && isClosed(ctx, err):
			return nil
		case err != nil: // for example an ICMP error after an earlier response
			pauseAfterError(ctx)
			continue
		}
		received := time.Now()
		if backlog++; received.Sub(waitStart) > readerBusy {
			backlog = 0
		}
		if backlog > readerBacklog && u.readers.add() {
			backlog = 0
			g.Go(func() error { return u.readQueries(ctx, g) })
		}
		stop = received.Sub(waitStart) > readerIdle && u.readers.remove()
		r := u.respondSafely(buf[:n], from, true, received)
		switch {
		case r.forward != nil:
			u.forwardQuery(r.forward, send, received)
		case r.packet == nil:
			u.metrics.dropped[protocolUDP].Add(1)
		default:
			send(r.packet)
			u.metrics.countAnswer(protocolUDP, r.rcode, time.Since(received))
		}
	}
	return nil
}

// receive reads one packet. send sends a response to its sender, and ignores errors, because
// clients ask again.
func (u *udpServer) receive(buf []byte) (n int, from netip.Addr, send func([]byte), err error) {
	if u.wildcard != nil {
		n, session, err := dns.ReadFromSessionUDP(u.wildcard, buf)
		if err != nil {
			return 0, from, nil, err
		}
		return n, addrOf(session.RemoteAddr()), func(packet []byte) { _, _ = dns.WriteToSessionUDP(u.wildcard, packet, session) }, nil
	}
	n, addr, err := u.conn.ReadFrom(buf)
	if err != nil {
		return 0, from, nil, err
	}
	return n, addrOf(addr), func(packet []byte) { _, _ = u.conn.WriteTo(packet, addr) }, nil
}

// addrOf returns the IP address of a peer, or an invalid address if it has none.
func addrOf(a net.Addr) netip.Addr {
	switch a := a.(type) {
	case *net.UDPAddr:
		return a.AddrPort().Addr().Unmap()
	case *net.TCPAddr:
		return a.AddrPort().Addr().Unmap()
	}
	return netip.Addr{}
}

// forwardQuery has another server answer the request. It does not block.
func (u *udpServer) forwardQuery(req *request, send func([]byte), received time.Time) {
	reply := func(packet []byte, rcode int) {
		send(packet)
		u.metrics.countAnswer(protocolUDP, rcode, time.Since(received))
	}
	if !u.forwarder.acquire() {
		reply(req.packServFail())
		return
	}
	u.forwarding.Go(func() {
		defer u.forwarder.release()
		reply(u.resolve(u.forwardCtx, req))
	})
}
