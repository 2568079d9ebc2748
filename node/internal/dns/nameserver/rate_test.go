package nameserver

import (
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/miekg/dns"
)

// TestRate checks that external networks with too many queries by UDP are told to ask by TCP,
// and other networks are not.
func TestRate(t *testing.T) {
	s := newServer(t, exampleMesh())
	s.limiter.multiplier = 0x9e3779b97f4a7c15 // with this value, the networks below have different counters
	packet, err := newQuery("shop.internal", dns.TypeA, withEDNS(1232)).Pack()
	if err != nil {
		t.Fatal(err)
	}
	limited := func(from string, udp bool, after time.Duration) bool {
		t.Helper()
		m, n := unpackAnswer(t, s.respond(packet, netip.MustParseAddr(from), udp, noon.Add(after)).packet)
		if m.Truncated != (len(m.Answer) == 0) || m.Rcode != dns.RcodeSuccess || m.Truncated && n > len(packet) {
			t.Fatalf("%s: %v", from, m)
		}
		return m.Truncated
	}
	for _, c := range []struct{ from, neighbour, other string }{
		{"203.0.113.5", "203.0.113.250", "203.0.114.5"},
		{"::ffff:198.51.100.1", "198.51.100.2", "198.51.101.1"},
		{"2001:db8:1:100::1", "2001:db8:1:1ff::1", "2001:db8:1:200::1"},
	} {
		for i := range maxAnswersPerSecond {
			if limited(c.from, true, time.Duration(i)) {
				t.Fatalf("%s is limited after %d answers", c.from, i)
			}
		}
		if !limited(c.from, true, 0) || !limited(c.neighbour, true, time.Second-1) {
			t.Errorf("%s: more than %d answers by UDP", c.from, maxAnswersPerSecond)
		}
		if limited(c.from, false, 0) || limited(c.other, true, 0) {
			t.Errorf("%s is limited by TCP, or %s is limited too", c.from, c.other)
		}
		if limited(c.from, true, time.Second) {
			t.Errorf("%s is limited a second later", c.from)
		}
	}
	for _, from := range []string{"127.0.0.1", "10.1.2.3", "192.168.1.1", "fd50:ed9e::9", "::1"} {
		for range 2 * maxAnswersPerSecond {
			if limited(from, true, 0) {
				t.Fatalf("%s is limited", from)
			}
		}
	}
	if n := s.Stats().Limited; n != 6 {
		t.Errorf("%d counted, want 6", n)
	}
}

// TestConnectionsOfOneClient checks that an external client can have maxClientConns
// connections. One more closes its own oldest one, and not a connection of another client.
func TestConnectionsOfOneClient(t *testing.T) {
	server := &tcpServer{Server: newServer(t, exampleMesh()), conns: map[*tcpConn]struct{}{}}
	age := int64(0)
	admit := func(from string) *tcpConn {
		local, remote := net.Pipe()
		t.Cleanup(func() { local.Close(); remote.Close() })
		c := &tcpConn{Conn: local, from: netip.MustParseAddr(from)}
		age++
		c.lastQuery.Store(age)
		server.admit(c)
		return c
	}
	isOpen := func(c *tcpConn) bool { _, open := server.conns[c]; return open }
	other := admit("203.0.113.9")
	for name, from := range map[string]func(i int) string{
		"IPv4": func(int) string { return "203.0.113.5" },
		"IPv6": func(i int) string { return netip.AddrFrom16([16]byte{0x20, 1, 0xd, 0xb8, 15: byte(i)}).String() },
	} {
		var all []*tcpConn
		for i := range maxClientConns + 3 {
			all = append(all, admit(from(i)))
		}
		for i, c := range all {
			if isOpen(c) != (i >= 3) {
				t.Errorf("%s: number %d of %d is open: %v", name, i, len(all), isOpen(c))
			}
		}
	}
	for range maxConns - 2*maxClientConns - 1 {
		admit("10.1.2.3")
	}
	if !isOpen(other) || len(server.conns) != maxConns {
		t.Errorf("%d connections, the first is open: %v", len(server.conns), isOpen(other))
	}
	if admit("10.1.2.3"); isOpen(other) || len(server.conns) != maxConns {
		t.Errorf("%d connections, the one that was idle for longest is open: %v", len(server.conns), isOpen(other))
	}
}
