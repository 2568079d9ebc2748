package device

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"
	"gvisor.dev/gvisor/pkg/tcpip"
	"gvisor.dev/gvisor/pkg/tcpip/header"
	"gvisor.dev/gvisor/pkg/tcpip/network/ipv4"
	"gvisor.dev/gvisor/pkg/tcpip/network/ipv6"
	"gvisor.dev/gvisor/pkg/tcpip/stack"
	"gvisor.dev/gvisor/pkg/tcpip/transport/icmp"
	"gvisor.dev/gvisor/pkg/tcpip/transport/tcp"
	"gvisor.dev/gvisor/pkg/tcpip/transport/udp"
	"gvisor.dev/gvisor/pkg/waiter"
)

const nicID = 1

// Buffer sizes of a connection, which grow as needed. 8 MiB are enough for 1 Gbit/s at a
// round-trip time of 60 ms.
const (
	minTCPBuffer     = 4 << 10
	defaultTCPBuffer = 256 << 10
	maxTCPBuffer     = 8 << 20
)

// userStack is a TCP/IP stack in this process. WireGuard carries its packets.
type userStack struct {
	stack    *stack.Stack
	datapath *datapath

	mu         sync.Mutex
	addresses  []netip.Prefix
	peerRoutes []netip.Prefix // networks behind peers
}

func openNetstack(cfg Config, log zerolog.Logger, fail func(error)) (tunnel, network, error) {
	p := newDatapath(cfg.MTU)
	s, err := newStack(p)
	if err != nil {
		return nil, nil, err
	}
	t, err := startUserspace(cfg, newNetstackTUN(p), log, fail)
	if err != nil {
		s.close()
		return nil, nil, err
	}
	return t, s, nil
}

func newStack(p *datapath) (*userStack, error) {
	s := stack.New(stack.Options{
		NetworkProtocols:   []stack.NetworkProtocolFactory{ipv4.NewProtocol, ipv6.NewProtocol},
		TransportProtocols: []stack.TransportProtocolFactory{tcp.NewProtocol, udp.NewProtocol, icmp.NewProtocol4, icmp.NewProtocol6},
		HandleLocal:        true,
	})
	u := &userStack{stack: s, datapath: p}
	sack, moderate := tcpip.TCPSACKEnabled(true), tcpip.TCPModerateReceiveBufferOption(true)
	// gVisor's RACK mistakes late acknowledgements for losses (gVisor issue 9778).
	recovery := tcpip.TCPRecovery(0)
	receive := tcpip.TCPReceiveBufferSizeRangeOption{Min: minTCPBuffer, Default: defaultTCPBuffer, Max: maxTCPBuffer}
	send := tcpip.TCPSendBufferSizeRangeOption{Min: minTCPBuffer, Default: defaultTCPBuffer, Max: maxTCPBuffer}
	for _, option := range []tcpip.SettableTransportProtocolOption{&sack, &moderate, &recovery, &receive, &send} {
		if err := s.SetTransportProtocolOption(tcp.ProtocolNumber, option); err != nil {
			u.close()
			return nil, fmt.Errorf("cannot configure TCP in the built-in network stack (--wg=netstack): %T: %s", option, err)
		}
	}
	if err := s.CreateNIC(nicID, linkEndpoint{p}); err != nil {
		u.close()
		return nil, fmt.Errorf("cannot create the interface of the built-in network stack (--wg=netstack): %s", err)
	}
	return u, nil
}

// setAddresses replaces the addresses. It adds before it removes, so that the stack is never
// without one.
func (u *userStack) setAddresses(addresses []netip.Prefix) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	wanted := make(map[netip.Addr]bool)
	var addrs []netip.Addr
	for _, a := range addresses {
		wanted[a.Addr()] = true
		addrs = append(addrs, a.Addr())
		if u.hasAddress(a.Addr()) {
			continue
		}
		address := tcpip.ProtocolAddress{
			Protocol:          protocolOf(a.Addr()),
			AddressWithPrefix: tcpip.AddressWithPrefix{Address: tcpip.AddrFromSlice(a.Addr().AsSlice()), PrefixLen: a.Addr().BitLen()},
		}
		if err := u.stack.AddProtocolAddress(nicID, address, stack.AddressProperties{}); err != nil {
			return fmt.Errorf("cannot add overlay address %s to the built-in network stack (--wg=netstack): %s", a, err)
		}
	}
	u.datapath.addresses.Store(&addrs)
	if err := u.setRouteTableLocked(addresses, u.peerRoutes); err != nil {
		return err
	}
	for _, a := range u.addresses {
		if !wanted[a.Addr()] {
			if err := u.stack.RemoveAddress(nicID, tcpip.AddrFromSlice(a.Addr().AsSlice())); err != nil {
				return fmt.Errorf("cannot remove overlay address %s from the built-in network stack (--wg=netstack): %s", a, err)
			}
		}
	}
	u.addresses = addresses
	return nil
}

func (u *userStack) setMTU(mtu int) error {
	if err := u.stack.SetNICMTU(nicID, uint32(mtu)); err != nil {
		return fmt.Errorf("cannot set the MTU of the built-in network stack (--wg=netstack) to %d: %s", mtu, err)
	}
	return nil
}

// restore does nothing, because no other program can change this stack.
func (u *userStack) restore([]netip.Prefix, []netip.Prefix, int) (bool, error) { return false, nil }

func (u *userStack) setRoutes(routes []netip.Prefix) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.peerRoutes = routes
	return u.setRouteTableLocked(u.addresses, routes)
}

// setRouteTableLocked sets the routes to the networks of the own addresses and to those
// behind peers.
func (u *userStack) setRouteTableLocked(addresses, peerRoutes []netip.Prefix) error {
	var routes []tcpip.Route
	for _, p := range append(slices.Clone(peerRoutes), addresses...) {
		p = p.Masked()
		subnet, err := tcpip.NewSubnet(tcpip.AddrFromSlice(p.Addr().AsSlice()), tcpip.MaskFromBytes(mask(p)))
		if err != nil {
			return fmt.Errorf("cannot add an overlay route to %s: %w", p, err)
		}
		routes = append(routes, tcpip.Route{Destination: subnet, NIC: nicID})
	}
	u.stack.SetRouteTable(routes)
	return nil
}

func (u *userStack) hasAddress(a netip.Addr) bool {
	for _, own := range u.addresses {
		if own.Addr() == a {
			return true
		}
	}
	return false
}

func mask(p netip.Prefix) []byte {
	return net.CIDRMask(p.Bits(), p.Addr().BitLen())
}

func (u *userStack) setForwarding(on bool) error {
	u.datapath.forwarding.Store(on)
	return nil
}

func protocolOf(a netip.Addr) tcpip.NetworkProtocolNumber {
	if a.Is4() {
		return header.IPv4ProtocolNumber
	}
	return header.IPv6ProtocolNumber
}

func (u *userStack) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: &net.AddrError{Err: "want an IP address and a port", Addr: addr}}
	}
	to = unmap(to)
	if network != "tcp" && (network != "tcp4" || !to.Addr().Is4()) && (network != "tcp6" || !to.Addr().Is6()) {
		return nil, &net.OpError{Op: "dial", Net: network, Addr: net.TCPAddrFromAddrPort(to), Err: net.UnknownNetworkError(network)}
	}
	c, err := u.connect(ctx, to)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Addr: net.TCPAddrFromAddrPort(to), Err: err}
	}
	return c, nil
}

func (u *userStack) connect(ctx context.Context, to netip.AddrPort) (*stackConn, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	queue := new(waiter.Queue)
	ep, terr := u.stack.NewEndpoint(tcp.ProtocolNumber, protocolOf(to.Addr()), queue)
	if terr != nil {
		return nil, syscallError("connect", terr)
	}
	entry, ready := waiter.NewChannelEntry(waiter.WritableEvents | waiter.EventErr | waiter.EventHUp)
	queue.EventRegister(&entry)
	defer queue.EventUnregister(&entry)
	terr = ep.Connect(tcpip.FullAddress{NIC: nicID, Addr: tcpip.AddrFromSlice(to.Addr().AsSlice()), Port: to.Port()})
	if _, started := terr.(*tcpip.ErrConnectStarted); started {
		select {
		case <-ready:
			terr = ep.LastError()
		case <-ctx.Done():
			ep.Abort()
			return nil, ctx.Err()
		}
	}
	if terr != nil {
		ep.Close()
		return nil, syscallError("connect", terr)
	}
	return newStackConn(ep, queue), nil
}

func (u *userStack) listen(ctx context.Context, addr netip.AddrPort) (net.Listener, error) {
	addr = unmap(addr)
	fail := func(err error) (net.Listener, error) {
		return nil, &net.OpError{Op: "listen", Net: "tcp", Addr: net.TCPAddrFromAddrPort(addr), Err: err}
	}
	if err := ctx.Err(); err != nil {
		return fail(err)
	}
	l := &stackListener{closed: make(chan struct{})}
	ep, terr := u.stack.NewEndpoint(tcp.ProtocolNumber, protocolOf(addr.Addr()), &l.queue)
	if terr != nil {
		return fail(syscallError("socket", terr))
	}
	ep.SocketOptions().SetReuseAddress(true)        // as package net does
	address := tcpip.FullAddress{Port: addr.Port()} // without NIC: with it Bind accepts addresses that are not ours
	if !addr.Addr().IsUnspecified() {
		address.Addr = tcpip.AddrFromSlice(addr.Addr().AsSlice())
	}
	if terr := ep.Bind(address); terr != nil {
		ep.Close()
		return fail(syscallError("bind", terr))
	}
	if terr := ep.Listen(backlog); terr != nil {
		ep.Close()
		return fail(syscallError("listen", terr))
	}
	l.start(ep)
	return l, nil
}

// How long close waits for the last packets: the FINs of connections that were just closed,
// and resets of open ones. Without these the other side would wait for minutes.
const (
	drainTimeout = 100 * time.Millisecond // until the queue is empty, which takes far less unless WireGuard is stuck
	sendDelay    = 50 * time.Millisecond  // from the queue to the UDP socket, on a busy machine; WireGuard does not report it
)

// close resets all open connections.
func (u *userStack) close() error {
	u.stack.Close()
	if u.datapath.queue.waitIdle(drainTimeout) {
		time.Sleep(sendDelay)
	}
	u.datapath.queue.close() // ends calls that wait for space in the queue
	u.stack.Wait()
	return nil
}

// enableKeepalive turns on TCP keepalives, with the same intervals as package net.
func enableKeepalive(ep tcpip.Endpoint) {
	idle, interval := tcpip.KeepaliveIdleOption(15*time.Second), tcpip.KeepaliveIntervalOption(15*time.Second)
	ep.SetSockOpt(&idle)
	ep.SetSockOpt(&interval)
	ep.SetSockOptInt(tcpip.KeepaliveCountOption, 9)
	ep.SocketOptions().SetKeepAlive(true)
}
