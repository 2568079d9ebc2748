package nameserver

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/miekg/dns"
)

// testTimeout is how long a step of a test may take on a busy machine.
const testTimeout = 20 * time.Second

// startServer runs the server on free ports of the host until the test ends.
func startServer(t *testing.T, s *Server, host string) (udp, tcp string) {
	t.Helper()
	ln, err := net.Listen("tcp", host+":0")
	if err != nil {
		t.Fatal(err)
	}
	conn, err := net.ListenPacket("udp", host+":0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- s.Serve(ctx, []net.PacketConn{conn}, ln) }()
	t.Cleanup(func() {
		cancel()
		select {
		case err := <-ended:
			if err != nil {
				t.Error(err)
			}
		case <-time.After(testTimeout):
			t.Error("the server does not stop")
		}
	})
	return conn.LocalAddr().String(), ln.Addr().String()
}

func mustExchange(t testing.TB, network, addr string, m *dns.Msg) *dns.Msg {
	t.Helper()
	c := dns.Client{Net: network, Timeout: testTimeout}
	in, _, err := c.Exchange(m, addr)
	if err != nil {
		t.Fatalf("%s %s: %v", network, addr, err)
	}
	return in
}

// TestServe checks that queries get the same answer by UDP and TCP.
func TestServe(t *testing.T) {
	s := newServer(t, exampleMesh())
	udp, tcp := startServer(t, s, "127.0.0.1")
	for network, addr := range map[string]string{"udp": udp, "tcp": tcp} {
		m := mustExchange(t, network, addr, newQuery("eu.shop.internal", dns.TypeA))
		if len(m.Answer) != 1 || m.Answer[0].(*dns.A).A.String() != "10.50.3.2" {
			t.Errorf("%s: %v", network, m)
		}
	}
	for _, c := range s.Stats().Answers {
		if c.Rcode != "NOERROR" || c.N != 1 {
			t.Errorf("counted %+v", c)
		}
	}
}

// TestAnswersFromTheAddressAsked checks that a socket that is bound to all addresses responds
// from the one that was asked. Clients ignore responses from other addresses.
func TestAnswersFromTheAddressAsked(t *testing.T) {
	udp, _ := startServer(t, newServer(t, exampleMesh()), "")
	_, port, _ := net.SplitHostPort(udp)
	for _, host := range []string{"127.0.0.1", "127.0.0.2", "::1"} {
		probe, err := net.ListenPacket("udp", net.JoinHostPort(host, "0"))
		if err != nil {
			t.Logf("%s: %v", host, err)
			continue // only Linux has 127.0.0.2 by default, and IPv6 may be missing
		}
		probe.Close()
		mustExchange(t, "udp", net.JoinHostPort(host, port), newQuery("shop.internal", dns.TypeA)) // its socket is connected, so it ignores responses from other addresses
	}
}

// TestPipelining checks that queries that are sent at once over one connection are all
// answered, even if some bytes arrive one at a time.
func TestPipelining(t *testing.T) {
	_, tcp := startServer(t, newServer(t, exampleMesh()), "127.0.0.1")
	conn, err := net.Dial("tcp", tcp)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(testTimeout))
	const n = 50
	var all []byte
	for i := range n {
		m := newQuery("shop.internal", dns.TypeA)
		m.Id = uint16(i)
		packet, _ := m.Pack()
		all = append(binary.BigEndian.AppendUint16(all, uint16(len(packet))), packet...)
	}
	for i, b := range all[:100] {
		if _, err := conn.Write([]byte{b}); err != nil {
			t.Fatal(i, err)
		}
	}
	if _, err := conn.Write(all[100:]); err != nil {
		t.Fatal(err)
	}
	seen := map[uint16]bool{}
	for range n {
		m, err := (&dns.Conn{Conn: conn}).ReadMsg()
		if err != nil {
			t.Fatal(err)
		}
		seen[m.Id] = len(m.Answer) == 4
	}
	if len(seen) != n || seen[0] != true {
		t.Errorf("%d of %d answered", len(seen), n)
	}
}

// TestTooManyConnections checks that the connection that was idle for longest is closed for a
// new one.
func TestTooManyConnections(t *testing.T) {
	s := newServer(t, exampleMesh())
	_, tcp := startServer(t, s, "127.0.0.1")
	var all []net.Conn
	defer func() {
		for _, c := range all {
			c.Close()
		}
	}()
	for range maxConns {
		c, err := net.Dial("tcp", tcp)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, c)
	}
	for began := time.Now(); s.Stats().Connections < maxConns; <-time.After(time.Millisecond) {
		if time.Since(began) > testTimeout {
			t.Fatalf("%d connections, want %d", s.Stats().Connections, maxConns)
		}
	}
	for range 3 {
		mustExchange(t, "tcp", tcp, newQuery("shop.internal", dns.TypeA))
	}
	_ = all[0].SetReadDeadline(time.Now().Add(testTimeout))
	if _, err := all[0].Read(make([]byte, 1)); !errors.Is(err, io.EOF) && !errors.Is(err, net.ErrClosed) && !strings.Contains(err.Error(), "reset") {
		t.Errorf("the oldest connection is still open: %v", err)
	}
	for began := time.Now(); s.Stats().Connections > maxConns; <-time.After(time.Millisecond) { // closed connections are removed a little later
		if time.Since(began) > testTimeout {
			t.Fatalf("%d connections, at most %d", s.Stats().Connections, maxConns)
		}
	}
}

// TestJunk checks that input that is not DNS does not harm other clients.
func TestJunk(t *testing.T) {
	udp, tcp := startServer(t, newServer(t, exampleMesh()), "127.0.0.1")
	conn, err := net.Dial("udp", udp)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	for i := range 500 {
		if _, err := conn.Write([]byte(strings.Repeat(string(rune('a'+i%26)), i*7%1400))); err != nil {
			t.Fatal(err)
		}
	}
	for _, junk := range []string{"GET / HTTP/1.1\r\n\r\n", "\x00\x00", "\xff\xff" + strings.Repeat("x", 65535), "\x00\x0c" + strings.Repeat("\xff", 12), "\x00"} {
		c, err := net.Dial("tcp", tcp)
		if err != nil {
			t.Fatal(err)
		}
		_, _ = c.Write([]byte(junk)) // the server may close the connection before it has read everything
		c.Close()
	}
	client := dns.Client{Timeout: testTimeout / 5}
	for try := 1; ; try++ { // the junk may have filled the socket's buffer
		if _, _, err := client.Exchange(newQuery("shop.internal", dns.TypeA), udp); err == nil {
			break
		} else if try == 5 {
			t.Fatal(err)
		}
	}
	mustExchange(t, "tcp", tcp, newQuery("shop.internal", dns.TypeA))
}

// panickingMesh is a Mesh that panics when a client asks for the app old.
type panickingMesh struct{ *fakeMesh }

func (m panickingMesh) Rank(q route.Query, only geo.Region, most int) []route.Ranked {
	if q.App == "old" {
		panic("a client asked for the app old")
	}
	return m.fakeMesh.Rank(q, only, most)
}

// TestPanic checks that a query that makes the server panic is dropped and counted, and that
// the next one is answered.
func TestPanic(t *testing.T) {
	p := exampleMesh()
	p.setBackends(backend("a", "old", "sa", "10.50.1.1:80"), backend("b", "shop", "sa", "10.50.1.2:80"))
	s := newServer(t, panickingMesh{p})
	udp, tcp := startServer(t, s, "127.0.0.1")
	for network, addr := range map[string]string{"udp": udp, "tcp": tcp} {
		c := dns.Client{Net: network, DialTimeout: testTimeout, WriteTimeout: testTimeout, ReadTimeout: 50 * time.Millisecond}
		if m, _, err := c.Exchange(newQuery("old.internal", dns.TypeA), addr); err == nil {
			t.Errorf("%s: %v", network, m)
		}
		mustExchange(t, network, addr, newQuery("shop.internal", dns.TypeA))
	}
	for began := time.Now(); s.Stats().Fell != 2; <-time.After(time.Millisecond) {
		if time.Since(began) > testTimeout {
			t.Fatalf("%d counted, want 2", s.Stats().Fell)
		}
	}
}
