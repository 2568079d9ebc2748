package harness

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"
)

// relays forward all traffic between the POPs of a scenario on loopback. Each
// POP advertises the address of its relay, which can cut and delay the traffic
// without any privileges.
//
//	POP 0 (127.1.2.1) --- relay of POP 1 (127.1.2.101) --- POP 1 (127.1.2.2)
type relays struct {
	links *links
	base  netip.Addr // all addresses have its first three bytes
	ctx   context.Context
	all   sync.WaitGroup

	mu   sync.Mutex
	pops []*POP
}

// newRelays returns relays that run until the test ends.
func newRelays(t testing.TB, l *links) *relays {
	gossip, _ := OwnAddrs(t)
	ctx, cancel := context.WithCancel(context.Background())
	r := &relays{links: l, base: netip.MustParseAddrPort(gossip).Addr(), ctx: ctx}
	t.Cleanup(func() {
		cancel()
		r.all.Wait()
	})
	return r
}

func (r *relays) addr(n int) netip.Addr {
	b := r.base.As4()
	return netip.AddrFrom4([4]byte{b[0], b[1], b[2], byte(n)})
}

func (r *relays) popAddr(i int) netip.Addr { return r.addr(1 + i) }

func (r *relays) relayAddr(i int) netip.Addr { return r.addr(101 + i) }

// number returns the number of the POP that listens on an address, or -1 if none does.
func (r *relays) number(a netip.Addr) int {
	for i := range r.list() {
		if r.popAddr(i) == a {
			return i
		}
	}
	return -1
}

func (r *relays) list() []*POP {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.pops
}

// add gives a POP its addresses and starts its relay.
func (r *relays) add(p *POP) error {
	r.mu.Lock()
	i := len(r.pops)
	r.pops = append(r.pops[:i:i], p)
	r.mu.Unlock()
	p.SetEnv("EDGEPROXY_GOSSIP_ADDR", r.popAddr(i).String()+":7946")
	p.SetEnv("EDGEPROXY_SYNC_ADDR", r.popAddr(i).String()+":7947")
	p.SetEnv("EDGEPROXY_ADVERTISE_ADDR", r.relayAddr(i).String())
	p.SetEnv("EDGEPROXY_LISTEN_ADDR", r.popAddr(i).String()+":0") // no other process gets the port while the POP is down
	p.SetEnv("EDGEPROXY_API_ADDR", r.popAddr(i).String()+":0")
	if i > 0 {
		p.SetEnv("EDGEPROXY_JOIN", r.relayAddr(0).String())
	}
	return errors.Join(r.relayTCP(i, 7946), r.relayTCP(i, 7947), r.relayUDP(i, 7946))
}

// relayUDP relays UDP to a POP. Memberlist answers to the address in a packet
// and not to the sender's, so answers go through the relay of the other POP.
func (r *relays) relayUDP(to int, port uint16) error {
	conn, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(r.relayAddr(to), port)))
	if err != nil {
		return err
	}
	r.all.Go(func() {
		<-r.ctx.Done()
		_ = conn.Close()
	})
	dest := netip.AddrPortFrom(r.popAddr(to), port)
	cables := map[int]*packetQueue{}
	r.all.Go(func() {
		buf := make([]byte, 1<<16)
		for r.ctx.Err() == nil {
			n, src, err := conn.ReadFromUDPAddrPort(buf)
			if err != nil {
				continue // an ICMP error about something we sent, or the end
			}
			from := r.number(src.Addr().Unmap())
			delays := r.links.packetDelays(from, to)
			if from < 0 || len(delays) == 0 {
				continue
			}
			w := cables[from]
			if w == nil {
				w = newPacketQueue()
				cables[from] = w
				r.all.Go(func() {
					w.run(r.ctx, func(b []byte) {
						_, _ = conn.WriteToUDPAddrPort(b, dest) // fails while the POP is down
					})
				})
			}
			w.send(append([]byte(nil), buf[:n]...), delays)
		}
	})
	return nil
}

// relayTCP relays TCP to a POP.
func (r *relays) relayTCP(to int, port uint16) error {
	ln, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(netip.AddrPortFrom(r.relayAddr(to), port)))
	if err != nil {
		return err
	}
	stop := context.AfterFunc(r.ctx, func() { _ = ln.Close() })
	r.all.Go(func() {
		defer stop()
		for {
			c, err := ln.AcceptTCP()
			if err != nil {
				return
			}
			r.all.Go(func() { r.relayConn(c, to, netip.AddrPortFrom(r.popAddr(to), port)) })
		}
	})
	return nil
}

// relayConn relays one connection. It finds the POP that opened the connection by its socket.
func (r *relays) relayConn(in *net.TCPConn, to int, dest netip.AddrPort) {
	defer in.Close()
	from := r.owner(in)
	if from < 0 || r.links.waitUntilOpen(r.ctx, from, to) != nil {
		return
	}
	out, err := net.Dial("tcp", dest.String())
	if err != nil {
		return
	}
	defer out.Close()
	ctx, cancel := context.WithCancel(r.ctx)
	stop := context.AfterFunc(ctx, func() {
		_ = in.Close()
		_ = out.Close()
	})
	defer stop()
	var both sync.WaitGroup
	both.Go(func() { r.copyDelayed(ctx, out, in, from, to); cancel() })
	both.Go(func() { r.copyDelayed(ctx, in, out, to, from); cancel() })
	both.Wait()
	cancel()
}

// copyDelayed copies one direction. While the link is cut bytes wait in the kernel's
// buffers, as they would for retransmission.
func (r *relays) copyDelayed(ctx context.Context, dst io.Writer, src io.Reader, from, to int) {
	queue := make(chan delayedData, 16) // data on its way; if it is full, the sender waits
	var writer sync.WaitGroup
	defer writer.Wait()
	defer close(queue)
	ctx, cancel := context.WithCancel(ctx)
	writer.Go(func() {
		defer cancel()
		for p := range queue {
			if !WaitUntil(ctx, p.due) || r.links.waitUntilOpen(ctx, from, to) != nil {
				return
			}
			if !r.writeAtRate(ctx, dst, p.data, from, to) {
				return
			}
		}
	})
	buf := make([]byte, 32<<10)
	for {
		n, err := src.Read(buf)
		if n > 0 {
			select {
			case queue <- delayedData{time.Now().Add(r.links.delayOf(from, to)), append([]byte(nil), buf[:n]...)}:
			case <-ctx.Done():
				return
			}
		}
		if err != nil {
			return
		}
	}
}

// writeAtRate writes data at the rate that the link has at each moment. It returns
// false if a write fails or ctx ends.
func (r *relays) writeAtRate(ctx context.Context, dst io.Writer, data []byte, from, to int) bool {
	const step = 50 * time.Millisecond
	for len(data) > 0 {
		n := len(data)
		if rate := r.links.rateOf(from, to); rate > 0 {
			n = min(n, max(1, rate*int(step)/int(time.Second)))
			if !WaitUntil(ctx, time.Now().Add(step)) {
				return false
			}
		}
		if _, err := dst.Write(data[:n]); err != nil {
			return false
		}
		data = data[n:]
	}
	return true
}

// owner returns the number of the POP whose process has the other end of a
// connection, or -1 if none has.
func (r *relays) owner(c net.Conn) int {
	// The kernel's table of sockets can miss one if it changes while it is
	// read, so look again.
	for end := time.Now().Add(5 * time.Second); time.Now().Before(end); {
		inode := inodeOf(c.RemoteAddr().(*net.TCPAddr).AddrPort(), c.LocalAddr().(*net.TCPAddr).AddrPort())
		if inode == "0" {
			return -1 // closed already
		}
		for i, p := range r.list() {
			fds, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", p.pid.Load()))
			for _, fd := range fds {
				if to, err := os.Readlink(fd); err == nil && to == "socket:["+inode+"]" {
					return i
				}
			}
		}
		if !WaitUntil(r.ctx, time.Now().Add(slowPoll)) {
			break
		}
	}
	return -1
}
