package device

import (
	"bytes"
	"context"
	"fmt"
	"net/netip"
	"time"

	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"
	"gvisor.dev/gvisor/pkg/tcpip"
	gicmp "gvisor.dev/gvisor/pkg/tcpip/transport/icmp"
	"gvisor.dev/gvisor/pkg/waiter"
)

// Ping sends an ICMP echo request through the device and returns the round-trip time. It
// waits for the reply until ctx ends.
func (d *Device) Ping(ctx context.Context, to netip.Addr) (time.Duration, error) {
	return d.network.ping(ctx, to.Unmap())
}

// pingPayload distinguishes our requests from those of other programs.
const pingPayload = "edgeproxy"

// newEchoRequest returns an ICMP echo request. The kernel and our stack replace the
// identifier if they use it to match replies to sockets.
func newEchoRequest(to netip.Addr, id int) ([]byte, error) {
	m := icmp.Message{Type: ipv4.ICMPTypeEcho, Body: &icmp.Echo{ID: id, Seq: 1, Data: []byte(pingPayload)}}
	if to.Is6() {
		m.Type = ipv6.ICMPTypeEchoRequest
	}
	return m.Marshal(nil)
}

// isEchoReply reports whether a packet is the reply to a request with this identifier. -1
// stands for any identifier.
func isEchoReply(to netip.Addr, id int, packet []byte) bool {
	protocol, reply := 1, icmp.Type(ipv4.ICMPTypeEchoReply)
	if to.Is6() {
		protocol, reply = 58, ipv6.ICMPTypeEchoReply
	}
	m, err := icmp.ParseMessage(protocol, packet)
	if err != nil || m.Type != reply {
		return false
	}
	e, ok := m.Body.(*icmp.Echo)
	return ok && (id < 0 || e.ID == id) && bytes.Equal(e.Data, []byte(pingPayload))
}

func (u *userStack) ping(ctx context.Context, to netip.Addr) (time.Duration, error) {
	var queue waiter.Queue
	protocol := gicmp.ProtocolNumber4
	if to.Is6() {
		protocol = gicmp.ProtocolNumber6
	}
	ep, terr := u.stack.NewEndpoint(protocol, protocolOf(to), &queue)
	if terr != nil {
		return 0, syscallError("socket", terr)
	}
	defer ep.Close()
	entry, ready := waiter.NewChannelEntry(waiter.ReadableEvents | waiter.EventErr | waiter.EventHUp)
	queue.EventRegister(&entry)
	defer queue.EventUnregister(&entry)
	if terr := ep.Connect(tcpip.FullAddress{NIC: nicID, Addr: tcpip.AddrFromSlice(to.AsSlice())}); terr != nil {
		return 0, syscallError("connect", terr)
	}
	packet, err := newEchoRequest(to, 0)
	if err != nil {
		return 0, err
	}
	start := time.Now()
	if _, terr := ep.Write(bytes.NewReader(packet), tcpip.WriteOptions{}); terr != nil {
		return 0, syscallError("write", terr)
	}
	for {
		var reply bytes.Buffer
		switch _, terr := ep.Read(&reply, tcpip.ReadOptions{}); terr.(type) {
		case nil:
			if isEchoReply(to, -1, reply.Bytes()) {
				return time.Since(start), nil
			}
			continue
		case *tcpip.ErrWouldBlock:
		default:
			return 0, syscallError("read", terr)
		}
		select {
		case <-ready:
		case <-ctx.Done():
			return 0, fmt.Errorf("no ping reply from %s: %w", to, ctx.Err())
		}
	}
}
