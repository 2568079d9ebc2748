package lab

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// network connects the POPs through relays, so that a POP can be cut off. There is one relay for
// each address at which one POP reaches another.
//
// For the POPs a cut looks like a pulled cable. They use their own sockets, TLS and timers, but all
// their packets pass through a socket of the lab. During a cut streams stop and datagrams are
// dropped, but no POP gets an error. After it the streams continue, as TCP would do by sending lost
// packets again.
//
// A POP only needs to be told where to connect (node.Options.Via), so this needs no root, and works
// on Linux and macOS.
type network struct {
	running *sync.WaitGroup // counts the goroutines of the relays
	dropped atomic.Int64    // number of datagrams that were dropped during cuts

	mu     sync.Mutex
	relays map[link]string          // address of each link's relay
	popOf  map[string]string        // POP that has an address
	cuts   map[string]chan struct{} // POPs that are cut off, each with a channel that is closed when it is connected again
	err    error                    // errors of relays that could not be started
}

// link is the path from one POP to one address of another POP.
type link struct{ from, to string }

func newNetwork(running *sync.WaitGroup) *network {
	return &network{running: running, relays: map[link]string{}, popOf: map[string]string{}, cuts: map[string]chan struct{}{}}
}

// via returns the function for node.Options.Via of a POP. It starts a relay when an address is used
// for the first time. Relays run until ctx ends. If one cannot start, n.err has the reason, and the
// address that is returned refuses all connections.
func (n *network) via(ctx context.Context, from string) func(addr string) string {
	return func(to string) string {
		n.mu.Lock()
		defer n.mu.Unlock()
		l := link{from, to}
		relay, ok := n.relays[l]
		if !ok {
			var err error
			if relay, err = n.startRelay(ctx, l); err != nil {
				n.err = errors.Join(n.err, err)
				relay = "127.0.0.1:0" // an invalid port, so that the POP does not connect without a relay
			}
			n.relays[l] = relay
		}
		return relay
	}
}

// failure returns an error if a relay could not be started.
func (n *network) failure() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.err
}

// setAddrs records the addresses at which other POPs reach a POP.
func (n *network) setAddrs(pop string, addrs ...string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, a := range addrs {
		n.popOf[a] = pop
	}
}

// cut cuts a POP off from all others. It returns false if it was cut off already.
func (n *network) cut(pop string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.cuts[pop] != nil {
		return false
	}
	n.cuts[pop] = make(chan struct{})
	return true
}

// heal connects a POP again. It returns false if it was not cut off.
func (n *network) heal(pop string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	healed := n.cuts[pop]
	if healed == nil {
		return false
	}
	delete(n.cuts, pop)
	close(healed)
	return true
}

// isCut reports whether a POP is cut off.
func (n *network) isCut(pop string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.cuts[pop] != nil
}

// cutChannel returns nil if neither end of the link is cut off. Otherwise it returns a channel that
// is closed when that end is connected again.
func (n *network) cutChannel(l link) <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	if c := n.cuts[l.from]; c != nil {
		return c
	}
	if c := n.cuts[n.popOf[l.to]]; c != nil {
		return c
	}
	return nil
}

// waitConnected waits until neither end of the link is cut off. It returns false if ctx ends first.
func (n *network) waitConnected(ctx context.Context, l link) bool {
	for {
		c := n.cutChannel(l)
		if c == nil {
			return ctx.Err() == nil
		}
		select {
		case <-c:
		case <-ctx.Done():
			return false
		}
	}
}

// startRelay starts the relay of a link. It listens for TCP and UDP on the same port, because
// gossip uses one port for both.
func (n *network) startRelay(ctx context.Context, l link) (string, error) {
	var tcp net.Listener
	var udp net.PacketConn
	var err error
	for range 20 { // a port that is free for TCP may be taken for UDP
		if tcp, err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
			break
		}
		if udp, err = net.ListenPacket("udp", tcp.Addr().String()); err == nil {
			break
		}
		_ = tcp.Close()
	}
	if err != nil {
		return "", fmt.Errorf("cannot start the lab's relay from %s to %s: %w", l.from, l.to, err)
	}
	n.running.Go(func() { n.relayPackets(ctx, l, udp) })
	n.running.Go(func() { n.relayConns(ctx, l, tcp) })
	return tcp.Addr().String(), nil
}

// relayPackets forwards datagrams in one direction. Answers use the link of the other POP.
func (n *network) relayPackets(ctx context.Context, l link, c net.PacketConn) {
	defer context.AfterFunc(ctx, func() { _ = c.Close() })()
	to, err := net.ResolveUDPAddr("udp", l.to)
	if err != nil {
		_ = c.Close()
		return
	}
	buf := make([]byte, 1<<16)
	for {
		count, _, err := c.ReadFrom(buf)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		switch {
		case err != nil:
		case n.cutChannel(l) != nil:
			n.dropped.Add(1)
		default:
			_, _ = c.WriteTo(buf[:count], to) // an error does not matter: datagrams may be lost
		}
	}
}

// relayConns accepts the connections of a relay until ctx ends.
func (n *network) relayConns(ctx context.Context, l link, ln net.Listener) {
	defer context.AfterFunc(ctx, func() { _ = ln.Close() })()
	var streams sync.WaitGroup
	defer streams.Wait()
	for {
		c, err := ln.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // probably too many open files
			loops.Sleep(ctx, 50*time.Millisecond)
			continue
		}
		streams.Go(func() { n.relayConn(ctx, l, c) })
	}
}

// relayConn connects to the address of the link, and copies data between both connections.
func (n *network) relayConn(ctx context.Context, l link, client net.Conn) {
	defer client.Close()
	if !n.waitConnected(ctx, l) {
		return
	}
	server, err := (&net.Dialer{Timeout: 5 * time.Second}).DialContext(ctx, "tcp", l.to)
	if err != nil {
		_ = client.(*net.TCPConn).SetLinger(0) // sends a reset, as if the address itself had refused the connection
		return
	}
	defer server.Close()
	defer context.AfterFunc(ctx, func() { _, _ = client.Close(), server.Close() })()
	var both sync.WaitGroup
	both.Go(func() { n.copyData(ctx, l, server, client) })
	both.Go(func() { n.copyData(ctx, l, client, server) })
	both.Wait()
}

// copyData copies data from src to dst. It also passes on that src has ended or was reset. During a
// cut it waits with all of these.
func (n *network) copyData(ctx context.Context, l link, dst, src net.Conn) {
	buf := make([]byte, 32<<10)
	for {
		count, err := src.Read(buf)
		if !n.waitConnected(ctx, l) {
			return
		}
		if count > 0 {
			if _, writeErr := dst.Write(buf[:count]); writeErr != nil {
				_ = src.Close()
				return
			}
		}
		switch {
		case errors.Is(err, io.EOF):
			_ = dst.(*net.TCPConn).CloseWrite()
			return
		case err != nil:
			_ = dst.Close()
			return
		}
	}
}
