package device

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"time"

	"golang.org/x/net/icmp"
)

// ping uses a ping socket if the user may have one (net.ipv4.ping_group_range), and
// otherwise a raw socket, which needs CAP_NET_RAW.
func (l *systemLink) ping(ctx context.Context, to netip.Addr) (time.Duration, error) {
	networks := []string{"udp4", "ip4:icmp"}
	if to.Is6() {
		networks = []string{"udp6", "ip6:ipv6-icmp"}
	}
	id := rand.IntN(1 << 16)
	target := net.Addr(&net.UDPAddr{IP: to.AsSlice()})
	conn, err := icmp.ListenPacket(networks[0], "")
	wantID := -1 // the kernel chooses the identifier and delivers only replies to it
	if err != nil {
		target, wantID = &net.IPAddr{IP: to.AsSlice()}, id
		conn, err = icmp.ListenPacket(networks[1], "")
	}
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { _ = conn.SetReadDeadline(time.Unix(1, 0)) })
	defer stop()
	packet, err := newEchoRequest(to, id)
	if err != nil {
		return 0, err
	}
	start := time.Now()
	if _, err := conn.WriteTo(packet, target); err != nil {
		return 0, err
	}
	buf := make([]byte, 1500)
	for {
		n, from, err := conn.ReadFrom(buf)
		if err != nil {
			return 0, fmt.Errorf("no ping reply from %s: %w", to, err)
		}
		if senderAddr(from) == to && isEchoReply(to, wantID, buf[:n]) {
			return time.Since(start), nil
		}
	}
}

func senderAddr(a net.Addr) netip.Addr {
	var ip net.IP
	switch a := a.(type) {
	case *net.UDPAddr:
		ip = a.IP
	case *net.IPAddr:
		ip = a.IP
	}
	addr, _ := netip.AddrFromSlice(ip)
	return addr.Unmap()
}
