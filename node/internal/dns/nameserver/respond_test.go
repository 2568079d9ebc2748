package nameserver

import (
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/miekg/dns"
)

var (
	externalClient = netip.MustParseAddr("203.0.113.5")
	clientInBrazil = netip.MustParseAddr("200.160.2.3")
)

// newQuery returns a query as resolvers send it, after the changes.
func newQuery(name string, qtype uint16, change ...func(*dns.Msg)) *dns.Msg {
	m := new(dns.Msg).SetQuestion(dns.Fqdn(name), qtype)
	for _, c := range change {
		c(m)
	}
	return m
}

func withEDNS(size uint16, options ...dns.EDNS0) func(*dns.Msg) {
	return func(m *dns.Msg) {
		m.SetEdns0(size, true)
		m.IsEdns0().Option = options
	}
}

func subnetOption(prefix string) *dns.EDNS0_SUBNET {
	p := netip.MustParsePrefix(prefix)
	o := &dns.EDNS0_SUBNET{Code: dns.EDNS0SUBNET, Family: 1, SourceNetmask: uint8(p.Bits()), Address: net.IP(p.Addr().AsSlice())}
	if p.Addr().Is6() {
		o.Family = 2
	}
	return o
}

// respondTo returns the server's response to a message and its size, or nil if there is no
// response.
func respondTo(t testing.TB, s *Server, m *dns.Msg, from netip.Addr, udp bool) (*dns.Msg, int) {
	t.Helper()
	packet, err := m.Pack()
	if err != nil {
		t.Fatal(err)
	}
	return unpackAnswer(t, s.respond(packet, from, udp, noon).packet)
}

func unpackAnswer(t testing.TB, packet []byte) (*dns.Msg, int) {
	t.Helper()
	if packet == nil {
		return nil, 0
	}
	var out dns.Msg
	if err := out.Unpack(packet); err != nil {
		t.Fatalf("answer %x: %v", packet, err)
	}
	return &out, len(packet)
}

// TestEDNS checks the OPT records of responses (RFC 6891).
func TestEDNS(t *testing.T) {
	s := newServer(t, exampleMesh())
	t.Run("none", func(t *testing.T) {
		m, _ := respondTo(t, s, newQuery("shop.internal", dns.TypeA), clientInBrazil, true)
		if m.IsEdns0() != nil || !m.Authoritative || m.RecursionAvailable || !m.RecursionDesired {
			t.Errorf("got %v", m)
		}
	})
	t.Run("echoed", func(t *testing.T) {
		m, _ := respondTo(t, s, newQuery("shop.internal", dns.TypeA, withEDNS(4096, &dns.EDNS0_COOKIE{Code: dns.EDNS0COOKIE, Cookie: "0102030405060708"})), clientInBrazil, true)
		opt := m.IsEdns0()
		if opt == nil || opt.UDPSize() != 1232 || !opt.Do() || opt.Version() != 0 || len(opt.Option) != 0 {
			t.Errorf("got %v", opt)
		}
	})
	t.Run("a later version", func(t *testing.T) {
		m, _ := respondTo(t, s, newQuery("shop.internal", dns.TypeA, withEDNS(4096), func(m *dns.Msg) { m.IsEdns0().SetVersion(1) }), clientInBrazil, true)
		if m.Rcode != dns.RcodeBadVers || len(m.Answer) != 0 || m.IsEdns0() == nil {
			t.Errorf("got %v", m)
		}
	})
	t.Run("two", func(t *testing.T) {
		m, _ := respondTo(t, s, newQuery("shop.internal", dns.TypeA, withEDNS(4096), func(m *dns.Msg) { m.Extra = append(m.Extra, m.Extra[0]) }), clientInBrazil, true)
		if m.Rcode != dns.RcodeFormatError || m.IsEdns0() == nil {
			t.Errorf("got %v", m)
		}
	})
}

// TestClientSubnet checks that the answer is for the network in the query (RFC 7871).
func TestClientSubnet(t *testing.T) {
	s := newServer(t, exampleMesh())
	for _, c := range []struct {
		name, subnet string
		want         string // the first address
		scope        uint8
	}{
		{"shop.internal", "200.160.2.0/24", "10.50.1.2", 24},
		{"shop.internal", "93.184.216.0/24", "10.50.3.2", 24},
		{"shop.internal", "93.184.0.0/16", "10.50.3.2", 16},
		{"shop.internal", "2a00:1:2:300::/56", "10.50.3.2", 56},
		{"shop.internal", "0.0.0.0/0", "10.50.1.2", 0}, // no network: the answer is for this POP's region
		{"sa-a.backends.internal", "93.184.216.0/24", "10.50.1.1", 0},
	} {
		m, _ := respondTo(t, s, newQuery(c.name, dns.TypeA, withEDNS(1232, subnetOption(c.subnet))), externalClient, true)
		if len(m.Answer) == 0 || m.Answer[0].(*dns.A).A.String() != c.want {
			t.Errorf("%s for %s: %v, want %s first", c.name, c.subnet, m.Answer, c.want)
		}
		want := subnetOption(c.subnet)
		want.SourceScope = c.scope
		if opt := m.IsEdns0(); len(opt.Option) != 1 || opt.Option[0].String() != want.String() {
			t.Errorf("%s for %s: option %v, want %s", c.name, c.subnet, opt.Option, want)
		}
	}
	bad := subnetOption("200.160.2.0/24")
	bad.SourceScope = 24
	if m, _ := respondTo(t, s, newQuery("shop.internal", dns.TypeA, withEDNS(1232, bad)), externalClient, true); m.Rcode != dns.RcodeFormatError {
		t.Errorf("a scope in a query: %v", m)
	}
	if m, _ := respondTo(t, s, newQuery("shop.internal", dns.TypeA, withEDNS(1232, subnetOption("200.160.2.0/24"), subnetOption("200.160.2.0/24"))), externalClient, true); m.Rcode != dns.RcodeFormatError {
		t.Errorf("two networks: %v", m)
	}
	packet, _ := newQuery("shop.internal", dns.TypeA, withEDNS(1232, subnetOption("200.160.2.0/24"))).Pack()
	packet[len(packet)-1] = 7 // the prefix gets 17 bits, and the last byte has bits beyond them
	packet[len(packet)-5] = 17
	if m, _ := unpackAnswer(t, s.respond(packet, externalClient, true, noon).packet); m.Rcode != dns.RcodeFormatError {
		t.Errorf("bits beyond the prefix: %v", m)
	}
}

// TestBoundClient checks that a client that is bound to a backend gets that backend first. A
// network does not, because it has other clients too.
func TestBoundClient(t *testing.T) {
	p := exampleMesh()
	s := newServer(t, p)
	b, _ := p.router.Snapshot().Backend("sa-a")
	p.router.Bind(route.Query{App: "shop", Client: clientInBrazil}, route.Choice{Backend: b}, noon)
	first := func(from netip.Addr, change ...func(*dns.Msg)) string {
		m, _ := respondTo(t, s, newQuery("shop.internal", dns.TypeA, change...), from, true)
		return m.Answer[0].(*dns.A).A.String()
	}
	internalClient := netip.MustParseAddr("10.50.1.9")
	if got := first(clientInBrazil); got != "10.50.1.1" {
		t.Errorf("the client itself: %s", got)
	}
	if got := first(internalClient, withEDNS(1232, subnetOption("200.160.2.3/32"))); got != "10.50.1.1" {
		t.Errorf("named by an internal resolver: %s", got)
	}
	if got := first(externalClient, withEDNS(1232, subnetOption("200.160.2.3/32"))); got != "10.50.1.2" {
		t.Errorf("named by an external resolver: %s", got)
	}
	if got := first(internalClient, withEDNS(1232, subnetOption("200.160.2.0/24"))); got != "10.50.1.2" {
		t.Errorf("its network: %s", got)
	}
	if n := p.router.Bindings(); n != 1 {
		t.Errorf("%d bindings after queries, want only the one from before", n)
	}
}

// manyBackends returns n backends of one app.
func manyBackends(n int) (all []mesh.Backend) {
	for i := range n {
		all = append(all, backend(fmt.Sprintf("a-backend-with-a-long-name-%03d", i), "shop", "sa", fmt.Sprintf("10.50.1.%d:80", i+1)))
	}
	return all
}

// TestSizes checks that a response is never longer than the client accepts, and has the TC bit
// if records are missing. By TCP it has all records.
func TestSizes(t *testing.T) {
	s := newServer(t, newFakeMesh(Roster{}, manyBackends(60)...))
	for _, c := range []struct {
		name      string
		size      uint16 // 0: no EDNS
		udp       bool
		maxSize   int
		truncated bool
	}{
		{"UDP without EDNS", 0, true, 512, true},
		{"UDP with less than the minimum", 100, true, 512, true},
		{"UDP", 1232, true, 1232, true},
		{"UDP with more than the maximum", 65535, true, 1232, true},
		{"TCP", 0, false, 65535, false},
	} {
		q := newQuery("_shop._tcp.internal", dns.TypeSRV)
		if c.size > 0 {
			withEDNS(c.size)(q)
		}
		m, n := respondTo(t, s, q, externalClient, c.udp)
		if n > c.maxSize || m.Truncated != c.truncated || (len(m.Answer) == 60) == c.truncated {
			t.Errorf("%s: %d bytes, truncated %v, %d records", c.name, n, m.Truncated, len(m.Answer))
		}
	}
	// An answer is complete without its additional records.
	s = newServer(t, newFakeMesh(Roster{}, manyBackends(15)...))
	m, n := respondTo(t, s, newQuery("_shop._tcp.internal", dns.TypeSRV, withEDNS(1232)), externalClient, true)
	if m.Truncated || len(m.Answer) != 15 || len(m.Extra) != 1 || n > 1232 {
		t.Errorf("15 services: %d bytes, truncated %v, %d records, %d additional records", n, m.Truncated, len(m.Answer), len(m.Extra))
	}
}

// TestRefusals checks the responses to queries that this server does not support.
func TestRefusals(t *testing.T) {
	s := newServer(t, exampleMesh())
	for _, c := range []struct {
		name  string
		m     *dns.Msg
		rcode int
	}{
		{"another name", newQuery("example.com", dns.TypeA), dns.RcodeRefused},
		{"the root", newQuery(".", dns.TypeNS), dns.RcodeRefused},
		{"a name that ends like the domain", newQuery("notinternal", dns.TypeA), dns.RcodeRefused},
		{"a label that ends like the domain", newQuery(`x\.internal`, dns.TypeA), dns.RcodeRefused},
		{"transfer", newQuery("internal", dns.TypeAXFR), dns.RcodeRefused},
		{"incremental transfer", newQuery("internal", dns.TypeIXFR), dns.RcodeRefused},
		{"chaos", newQuery("version.bind", dns.TypeTXT, func(m *dns.Msg) { m.Question[0].Qclass = dns.ClassCHAOS }), dns.RcodeRefused},
		{"any class", newQuery("shop.internal", dns.TypeA, func(m *dns.Msg) { m.Question[0].Qclass = dns.ClassANY }), dns.RcodeRefused},
		{"no question", &dns.Msg{}, dns.RcodeFormatError},
		{"two questions", newQuery("shop.internal", dns.TypeA, func(m *dns.Msg) { m.Question = append(m.Question, m.Question[0]) }), dns.RcodeFormatError},
		{"update", newQuery("internal", dns.TypeSOA, func(m *dns.Msg) { m.Opcode = dns.OpcodeUpdate }), dns.RcodeNotImplemented},
		{"notify", newQuery("internal", dns.TypeSOA, func(m *dns.Msg) { m.Opcode = dns.OpcodeNotify }), dns.RcodeNotImplemented},
		{"status", newQuery("internal", dns.TypeSOA, func(m *dns.Msg) { m.Opcode = dns.OpcodeStatus }), dns.RcodeNotImplemented},
	} {
		c.m.Id = 0xbeef
		m, _ := respondTo(t, s, c.m, externalClient, true)
		if m.Id != 0xbeef || m.Rcode != c.rcode || len(m.Answer) != 0 || m.Opcode != c.m.Opcode || m.Authoritative {
			t.Errorf("%s: %v, want %s", c.name, m, dns.RcodeToString[c.rcode])
		}
		withEDNS(4096, subnetOption("200.160.2.0/24"))(c.m)
		m, _ = respondTo(t, s, c.m, externalClient, true)
		if opt := m.IsEdns0(); m.Rcode != c.rcode || opt == nil || opt.UDPSize() != maxUDPSize || opt.Version() != 0 {
			t.Errorf("%s with EDNS: %v, want %s and an OPT record", c.name, m, dns.RcodeToString[c.rcode])
		}
	}
	answer := newQuery("shop.internal", dns.TypeA, func(m *dns.Msg) { m.Response = true })
	if m, _ := respondTo(t, s, answer, externalClient, true); m != nil {
		t.Errorf("a response got a response: %v", m)
	}
	for _, junk := range []string{"", "x", "eleven byte", "\xbe\xef\x01\x00\x00\x01\x00\x00\x00\x00\x00\x00\xc0\x0c\x00\x01\x00\x01", "\xbe\xef\x01\x00\x00\x01\x00\x00\x00\x00\x00\x00"} {
		r := s.respond([]byte(junk), externalClient, true, noon)
		if len(junk) < headerLen {
			if r.packet != nil || r.forward != nil {
				t.Errorf("%q got a response", junk)
			}
			continue
		}
		if m, _ := unpackAnswer(t, r.packet); m.Id != 0xbeef || m.Rcode != dns.RcodeFormatError {
			t.Errorf("%q: %v", junk, m)
		}
	}
}

// TestCaseIsEchoed checks that names keep their case. Resolvers use this to detect spoofed
// answers.
func TestCaseIsEchoed(t *testing.T) {
	s := newServer(t, exampleMesh())
	for _, name := range []string{"ShOp.iNtErNaL.", "nObOdY.InTeRnAl."} {
		m, _ := respondTo(t, s, newQuery(name, dns.TypeA), externalClient, true)
		if m.Question[0].Name != name || len(m.Answer) > 0 && m.Answer[0].Header().Name != name {
			t.Errorf("%s: %v", name, m)
		}
	}
}

// TestNew checks which domains are valid.
func TestNew(t *testing.T) {
	for domain, ok := range map[string]bool{
		"": true, "internal": true, "Mesh.Example.net.": true, strings.Repeat("x", 64): false, strings.Repeat("a.", 51): false,
		"..": false, ".": false, "50.10.in-addr.arpa": false, "arpa": false,
	} {
		_, err := New(Config{Domain: domain, Overlay: overlayNetworks}, exampleMesh(), newServer(t, exampleMesh()).log)
		if (err == nil) != ok {
			t.Errorf("%q: %v", domain, err)
		}
	}
	s, err := New(Config{Domain: "Mesh.Example.net", Clients: everybody}, exampleMesh(), newServer(t, exampleMesh()).log)
	if err != nil {
		t.Fatal(err)
	}
	if m, _ := respondTo(t, s, newQuery("shop.mesh.example.NET", dns.TypeA), clientInBrazil, true); len(m.Answer) != 4 {
		t.Errorf("got %v", m)
	}
	if m, _ := respondTo(t, s, newQuery("shop.internal", dns.TypeA), clientInBrazil, true); m.Rcode != dns.RcodeRefused {
		t.Errorf("got %v", m)
	}
}
