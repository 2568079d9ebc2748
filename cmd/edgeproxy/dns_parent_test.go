package main

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/miekg/dns"
)

// startParent serves example.com, which delegates edge.example.com by these records, and returns its
// address.
func startParent(t *testing.T, records string) string {
	t.Helper()
	stream, packet := listenBoth(t)
	var below []dns.RR
	for line := range strings.Lines(records) {
		rr, err := dns.NewRR(line)
		if err != nil {
			t.Fatal(err)
		}
		below = append(below, rr)
	}
	handler := dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
		m := new(dns.Msg).SetReply(q)
		switch question := q.Question[0]; {
		case question.Name == "example.com." && question.Qtype == dns.TypeNS:
			m.Answer = append(m.Answer, &dns.NS{Hdr: dns.RR_Header{Name: question.Name, Rrtype: dns.TypeNS, Class: dns.ClassINET}, Ns: "a.example.com."})
		case question.Name == "a.example.com." && question.Qtype == dns.TypeAAAA: // it has no A record
			m.Answer = append(m.Answer, &dns.AAAA{Hdr: dns.RR_Header{Name: question.Name, Rrtype: dns.TypeAAAA, Class: dns.ClassINET}, AAAA: net.IPv4(127, 0, 0, 1)})
		case question.Name == "edge.example.com.":
			for _, rr := range below {
				switch isDS := rr.Header().Rrtype == dns.TypeDS; {
				case isDS && question.Qtype == dns.TypeDS:
					m.Answer = append(m.Answer, rr)
				case !isDS && question.Qtype == dns.TypeNS && rr.Header().Rrtype == dns.TypeNS:
					m.Ns = append(m.Ns, rr)
				case !isDS && question.Qtype == dns.TypeNS:
					m.Extra = append(m.Extra, rr)
				}
			}
		}
		if w.LocalAddr().Network() == "udp" {
			m.Truncate(dns.MinMsgSize)
		}
		_ = w.WriteMsg(m)
	})
	for _, server := range []*dns.Server{{PacketConn: packet, Handler: handler}, {Listener: stream, Handler: handler}} {
		started, done := make(chan struct{}), make(chan error, 1)
		server.NotifyStartedFunc = func() { close(started) }
		go func() { done <- server.ActivateAndServe() }()
		<-started
		t.Cleanup(func() {
			_ = server.Shutdown()
			<-done
		})
	}
	return packet.LocalAddr().String()
}

// listenBoth listens on a port that is free for TCP and UDP.
func listenBoth(t *testing.T) (net.Listener, net.PacketConn) {
	t.Helper()
	for {
		stream, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		if packet, err := net.ListenPacket("udp", stream.Addr().String()); err == nil {
			return stream, packet
		}
		stream.Close()
	}
}

// TestDelegation: only the parent knows whether it has the records.
func TestDelegation(t *testing.T) {
	const good = "edge.example.com. 3600 IN NS NS1.edge.example.com.\nedge.example.com. 3600 IN NS ns2.edge.example.com.\n" +
		"ns1.edge.example.com. 3600 IN A 203.0.113.1\nns2.edge.example.com. 3600 IN AAAA 2001:db8::2\n"
	servers := []api.NameServer{{Name: "ns1", Addrs: []string{"203.0.113.1"}}, {Name: "ns2", Addrs: []string{"2001:db8::2"}}}
	// Too long for an answer by UDP.
	long, many := good, slices.Clone(servers)
	for i := range 11 {
		name, addr := fmt.Sprintf("a-long-name-for-a-server-%d", i), fmt.Sprintf("203.0.113.%d", 100+i)
		long += fmt.Sprintf("edge.example.com. 3600 IN NS %[1]s.edge.example.com.\n%[1]s.edge.example.com. 3600 IN A %[2]s\n", name, addr)
		many = append(many, api.NameServer{Name: name, Addrs: []string{addr}})
	}
	check := func(records, problem string, servers []api.NameServer) {
		parent := startParent(t, records)
		_, port, _ := net.SplitHostPort(parent)
		d := delegation{Zone: "edge.example.com"}
		d.check(t.Context(), &parentCheck{resolver: parent, port: port}, servers)
		if d.Found != (problem == "") || !strings.Contains(d.Problem, problem) {
			t.Errorf("%s: found %v, %q; want %q", records, d.Found, d.Problem, problem)
		}
	}
	check(long, "", many)
	for _, test := range []struct{ records, problem string }{
		{good, ""},
		{"", "does not have the NS records of this zone yet"},
		{strings.Replace(good, "203.0.113.1", "203.0.113.99", 1), "other addresses: 2001:db8::2 203.0.113.99"},
		{strings.ReplaceAll(good, "ns2", "ns3"), "lists other name servers: ns1.edge.example.com. ns3.edge.example.com."},
		{good + "edge.example.com. 3600 IN DS 1 13 2 00112233445566778899AABBCCDDEEFF00112233445566778899AABBCCDDEEFF", "DS record"},
	} {
		check(test.records, test.problem, servers)
	}
}
