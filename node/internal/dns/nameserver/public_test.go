package nameserver

import (
	"encoding/hex"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/miekg/dns"
	"github.com/rs/zerolog"
)

// fakeFrontDoor returns another POP for each /16 of clients. It has no IPv6 addresses. The answers
// for apps with upper-case letters are not settled.
type fakeFrontDoor struct{}

func (fakeFrontDoor) PublicPOPs(app string, client netip.Prefix, v6 bool) ([]netip.Addr, bool) {
	if v6 {
		return nil, true
	}
	pop := [4]byte{203, 0, 113, 1}
	if client.IsValid() && client.Addr().Is4() {
		pop[3] = client.Addr().As4()[1]
	}
	return []netip.Addr{netip.AddrFrom4(pop)}, app == strings.ToLower(app)
}

func (fakeFrontDoor) PublicReady() bool { return true }

func (fakeFrontDoor) PublicNetwork(a netip.Addr) netip.Prefix {
	bits := 16
	if a.Is6() {
		bits = 32
	}
	p, _ := a.Prefix(bits)
	return p
}

func newPublicServer(t testing.TB, forward ...netip.AddrPort) *Server {
	t.Helper()
	m := exampleMesh()
	snap := *m.router.Snapshot()
	for _, row := range [][]any{{"1", nil, "NS", "ns1"}, {"2", "ns1", "A", "203.0.113.1"}, {"3", "@", "CAA", `0 issue "ca.example"`}, {"4", "_x.y", "TXT", `a "b"`}, {"5", "@", "ALIAS", "shop"}, {"6", "y", "ALIAS", "nothing"},
		{"7", "z", "ALIAS", "sHOp"}, {"8", "none", "CAA", "0 issue ;"}, {"9", "some", "CAA", "128 issue ca.example;validationmethods=dns-01"},
		{"10", "long", "ALIAS", strings.Repeat("x", maxLabelSize+1)},
		{"11", "a1", "ALIAS", "a2"}, {"12", "a2", "ALIAS", "shop"}, {"13", "a3", "ALIAS", "a2"}} {
		r, err := mesh.ParseDNSRecord(row)
		if err != nil {
			t.Fatal(err)
		}
		snap.DNSRecords = append(snap.DNSRecords, r)
	}
	m.router.Update(&snap, noon)
	s, err := New(Config{Overlay: overlayNetworks, Forward: forward, Public: []string{"edge.example.com", "example.net"}, FrontDoor: fakeFrontDoor{},
		Clients: []netip.Prefix{netip.MustParsePrefix("198.51.100.0/24")}}, m, zerolog.Nop())
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// TestPublicZones checks every kind of question that a resolver of the internet asks.
func TestPublicZones(t *testing.T) {
	s := newPublicServer(t)
	for _, test := range []struct {
		name   string
		qtype  uint16
		rcode  int
		answer string // without names and TTLs
		ttl    uint32
	}{
		{"shop.edge.example.com", dns.TypeA, dns.RcodeSuccess, "203.0.113.160", publicTTL},
		{"SHOP.Example.NET", dns.TypeA, dns.RcodeSuccess, "203.0.113.160", publicTTL},
		{"shop.edge.example.com", dns.TypeAAAA, dns.RcodeSuccess, "", 0},
		{"shop.edge.example.com", dns.TypeHTTPS, dns.RcodeSuccess, "", 0},
		{"shop.edge.example.com", dns.TypeANY, dns.RcodeSuccess, `"RFC8482" ""`, stableTTL},
		{"my.app.edge.example.com", dns.TypeA, dns.RcodeSuccess, "203.0.113.160", unsettledTTL},
		{"app.edge.example.com", dns.TypeA, dns.RcodeSuccess, "", 0}, // there is a name below it
		{"x.shop.edge.example.com", dns.TypeA, dns.RcodeNameError, "", 0},
		{"nothing.edge.example.com", dns.TypeA, dns.RcodeNameError, "", 0},
		{"edge.example.com", dns.TypeNS, dns.RcodeSuccess, "ns1.edge.example.com.", stableTTL},
		{"edge.example.com", dns.TypeA, dns.RcodeSuccess, "203.0.113.160", publicTTL},
		{"y.edge.example.com", dns.TypeA, dns.RcodeSuccess, "", 0}, // there is no such app
		{"long.edge.example.com", dns.TypeA, dns.RcodeSuccess, "", 0},
		{"z.edge.example.com", dns.TypeA, dns.RcodeSuccess, "203.0.113.160", publicTTL},
		{"a1.edge.example.com", dns.TypeA, dns.RcodeSuccess, "", 0}, // an ALIAS leads only to an app
		{"a2.edge.example.com", dns.TypeA, dns.RcodeSuccess, "203.0.113.160", publicTTL},
		{"a3.edge.example.com", dns.TypeA, dns.RcodeSuccess, "", 0},
		{"none.edge.example.com", dns.TypeCAA, dns.RcodeSuccess, `0 issue ";"`, defaultTTL},
		{"some.edge.example.com", dns.TypeCAA, dns.RcodeSuccess, `128 issue "ca.example;validationmethods=dns-01"`, defaultTTL},
		{"ns1.edge.example.com", dns.TypeA, dns.RcodeSuccess, "203.0.113.1", stableTTL},
		{"edge.example.com", dns.TypeCAA, dns.RcodeSuccess, `0 issue "ca.example"`, defaultTTL},
		{"_x.y.edge.example.com", dns.TypeTXT, dns.RcodeSuccess, `"a \"b\""`, defaultTTL},
		{"y.edge.example.com", dns.TypeTXT, dns.RcodeSuccess, "", 0},
		{"example.com", dns.TypeA, dns.RcodeRefused, "", 0},
		{"shop.internal", dns.TypeA, dns.RcodeRefused, "", 0},
		{"pops.internal", dns.TypeTXT, dns.RcodeRefused, "", 0},
		{"1.1.50.10.in-addr.arpa", dns.TypePTR, dns.RcodeRefused, "", 0},
	} {
		m, _ := respondTo(t, s, newQuery(test.name, test.qtype), clientInBrazil, true)
		var got []string
		for _, rr := range m.Answer {
			got = append(got, strings.TrimPrefix(rr.String(), rr.Header().String()))
			if rr.Header().Ttl != test.ttl || !strings.EqualFold(rr.Header().Name, test.name+".") {
				t.Errorf("%s: %v, want a TTL of %d", test.name, rr, test.ttl)
			}
		}
		if m.Rcode != test.rcode || strings.Join(got, " ") != test.answer || m.Authoritative == (test.rcode == dns.RcodeRefused) {
			t.Errorf("%s %s: %v; want %s %q", test.name, dns.TypeToString[test.qtype], m, dns.RcodeToString[test.rcode], test.answer)
		}
		if none := test.answer == "" && test.rcode != dns.RcodeRefused; none != (len(m.Ns) == 1) || none && m.Ns[0].(*dns.SOA).Minttl != defaultTTL {
			t.Errorf("%s: authority %v", test.name, m.Ns)
		}
	}
}

func TestOnlyInsidersGetInternalNames(t *testing.T) {
	private, err := New(Config{Clients: []netip.Prefix{netip.MustParsePrefix("198.51.100.0/24")}}, exampleMesh(), zerolog.Nop())
	if err != nil {
		t.Fatal(err)
	}
	t.Run("without a public zone", func(t *testing.T) { checkWhoGetsInternalNames(t, private) })
	t.Run("with a public zone", func(t *testing.T) { checkWhoGetsInternalNames(t, newPublicServer(t)) })
}

func checkWhoGetsInternalNames(t *testing.T, s *Server) {
	for from, want := range map[string]int{
		"127.0.0.1": dns.RcodeSuccess, "192.168.1.1": dns.RcodeSuccess, "198.51.100.7": dns.RcodeSuccess,
		s.mesh.(*fakeMesh).roster.Load().POPs[0].Addrs[0].String():                               dns.RcodeSuccess,
		meshtest.Backends(s.mesh.(*fakeMesh).router.Snapshot().Backends)[0].Addr.Addr().String(): dns.RcodeSuccess,
		"203.0.113.77": dns.RcodeRefused, "2001:db8::77": dns.RcodeRefused,
	} {
		if m, _ := respondTo(t, s, newQuery("shop.internal", dns.TypeA), netip.MustParseAddr(from), true); m.Rcode != want {
			t.Errorf("%s: %s, want %s", from, dns.RcodeToString[m.Rcode], dns.RcodeToString[want])
		}
	}
}

// TestPublicClientSubnet checks for which clients a resolver may cache an answer (RFC 7871, 7.2.1).
func TestPublicClientSubnet(t *testing.T) {
	s := newPublicServer(t)
	for _, test := range []struct {
		name, subnet, answer string
		scope                uint8
	}{
		{"shop.edge.example.com", "93.184.216.0/24", "203.0.113.184", 16},
		{"shop.edge.example.com", "93.184.216.34/32", "203.0.113.184", 16},
		{"shop.edge.example.com", "93.0.0.0/8", "203.0.113.0", 8},
		{"shop.edge.example.com", "0.0.0.0/0", "203.0.113.160", 0}, // the resolver's place
		{"shop.edge.example.com", "2a00:1:2:300::/56", "203.0.113.1", 32},
		{"nothing.edge.example.com", "93.184.216.0/24", "", 0},
		{"edge.example.com", "93.184.216.0/24", "203.0.113.184", 16},
		{"y.edge.example.com", "93.184.216.0/24", "", 0},
	} {
		option := subnetOption(test.subnet)
		m, _ := respondTo(t, s, newQuery(test.name, dns.TypeA, withEDNS(1232, option)), clientInBrazil, true)
		answer := ""
		if len(m.Answer) > 0 {
			answer = m.Answer[0].(*dns.A).A.String()
		}
		opt := m.IsEdns0()
		if opt == nil || len(opt.Option) != 1 {
			t.Fatalf("%s %s: no subnet in %v", test.name, test.subnet, m)
		}
		got := opt.Option[0].(*dns.EDNS0_SUBNET)
		if answer != test.answer || got.SourceScope != test.scope || got.SourceNetmask != option.SourceNetmask || !got.Address.Equal(option.Address) {
			t.Errorf("%s %s: %s with %v; want %s for /%d", test.name, test.subnet, answer, got, test.answer, test.scope)
		}
	}
}

// TestNameServerID checks that a query with the NSID option gets the name of the POP (dig +nsid).
func TestNameServerID(t *testing.T) {
	s := newPublicServer(t)
	for _, name := range []string{"shop.edge.example.com", "nothing.edge.example.com"} {
		m, _ := respondTo(t, s, newQuery(name, dns.TypeA, withEDNS(1232, subnetOption("93.184.216.0/24"), &dns.EDNS0_NSID{Code: dns.EDNS0NSID})), clientInBrazil, true)
		if opt := m.IsEdns0(); len(opt.Option) != 2 || opt.Option[1].(*dns.EDNS0_NSID).Nsid != hex.EncodeToString([]byte(s.mesh.(*fakeMesh).router.Snapshot().Self.Node)) {
			t.Errorf("%s: %v", name, opt)
		}
	}
}

// TestPublicLimit checks that networks with too many queries by UDP must ask by TCP, and that other
// networks get all their answers. Without the limit, attackers could flood a victim with answers by
// sending queries with its address.
func TestPublicLimit(t *testing.T) {
	s := newPublicServer(t)
	packet, err := newQuery("shop.edge.example.com", dns.TypeA).Pack()
	if err != nil {
		t.Fatal(err)
	}
	full := func(from string, udp bool) (n int) {
		t.Helper()
		for i := range 2 * maxPublicAnswersPerSecond {
			r := s.respond(packet, netip.MustParseAddr(from), udp, noon.Add(time.Duration(i)*time.Second/(2*maxPublicAnswersPerSecond)))
			m := new(dns.Msg)
			if err := m.Unpack(r.packet); err != nil || m.Truncated == (len(m.Answer) > 0) {
				t.Fatalf("query %d: %v, %v; want an answer or that TCP has it", i, m, err)
			}
			if !m.Truncated {
				n++
			}
		}
		return n
	}
	if n := full("203.0.113.77", true); n != maxPublicAnswersPerSecond {
		t.Errorf("%d full answers in a second, want %d", n, maxPublicAnswersPerSecond)
	}
	if n := full("203.0.113.78", false); n != 2*maxPublicAnswersPerSecond {
		t.Errorf("%d full answers by TCP, want all", n)
	}
	if n := max(full("203.0.112.77", true), full("203.0.111.77", true)); n != maxPublicAnswersPerSecond { // one may share the counter
		t.Errorf("%d full answers to another network", n)
	}
}

// TestPublicZoneNotReady checks that a POP that does not know the apps yet does not deny that they
// exist.
func TestPublicZoneNotReady(t *testing.T) {
	s := newPublicServer(t)
	s.frontDoor = notReadyDoor{}
	if m, _ := respondTo(t, s, newQuery("later.edge.example.com", dns.TypeA), clientInBrazil, true); m.Rcode != dns.RcodeServerFailure {
		t.Errorf("%v", m)
	}
}

type notReadyDoor struct{ fakeFrontDoor }

func (notReadyDoor) PublicReady() bool { return false }

// TestPublicZoneWithinDomain checks that a public zone must not overlap with the domain.
func TestPublicZoneWithinDomain(t *testing.T) {
	for _, zone := range []string{"internal", "edge.internal"} {
		if _, err := New(Config{Public: []string{zone}, FrontDoor: fakeFrontDoor{}}, exampleMesh(), zerolog.Nop()); err == nil {
			t.Errorf("%s is accepted beside internal", zone)
		}
	}
}
