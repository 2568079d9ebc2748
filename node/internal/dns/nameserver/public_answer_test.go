package nameserver

import (
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/miekg/dns"
	"github.com/rs/zerolog"
)

// newDomainServer returns a server for example.com with records such as "www CNAME @".
func newDomainServer(t *testing.T, records ...string) *Server {
	t.Helper()
	m := exampleMesh()
	snap := *m.router.Snapshot()
	for _, text := range records {
		f := strings.SplitN(text, " ", 3)
		r, err := mesh.ParseDNSRecord([]any{text[:min(len(text), 30)], f[0], f[1], f[2]})
		if err != nil {
			t.Fatal(err)
		}
		snap.DNSRecords = append(snap.DNSRecords, r)
	}
	m.router.Update(&snap, noon)
	s, err := New(Config{Public: []string{"example.com"}, FrontDoor: fakeFrontDoor{}}, m, zerolog.Nop())
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestWholeDomain(t *testing.T) {
	long := strings.Repeat("k", 254)
	s := newDomainServer(t, "@ ALIAS shop", "@ MX 10 mail", "@ MX 20 MX.example.net", "nomail MX 0 .", "www CNAME @", "docs CNAME pages.example.net.",
		"_sip._tcp SRV 0 5 5060 sip.eu.example.com", "* CNAME www", "*.users ALIAS shop", "a.b.users TXT x", "key TXT "+long+`"\x`,
		"ping CNAME pong", "pong CNAME ping", "broken CNAME x.key.example.com", "both CNAME docs", "both TXT hidden", "_acme-challenge.new TXT proof")
	const pop = "203.0.113.160"
	for _, test := range []struct{ question, want string }{
		{"@ A", pop},
		{"@ MX", "10 mail.example.com., 20 mx.example.net."},
		{"nomail MX", "0 ."},
		{"_sip._tcp SRV", "0 5 5060 sip.eu.example.com."},
		{"WWW A", "example.com., " + pop},
		{"www CNAME", "example.com."},
		{"www AAAA", "example.com., SOA"},
		{"docs A", "pages.example.net."},
		{"both TXT", "docs.example.com., pages.example.net."},
		{"ping A", "pong.example.com., ping.example.com."},
		{"broken A", "x.key.example.com., SOA, NXDOMAIN"},
		{"any.thing A", "www.example.com., example.com., " + pop},
		{"shop A", pop},
		{"x.shop A", "SOA, NXDOMAIN"}, // a name that exists ends the wildcard above it
		{"ann.users A", pop},
		{"ann.users MX", "SOA"},
		{"users A", "SOA"},
		{"c.b.users A", "SOA, NXDOMAIN"},
		{"_acme-challenge.new TXT", `"proof"`},
		{"new CNAME", "www.example.com."}, // a challenge does not
		{"key TXT", `"` + long + `\"" "\\x"`},
	} {
		name, kind, _ := strings.Cut(test.question, " ")
		name = strings.TrimPrefix(name+".example.com", "@.")
		m, _ := respondTo(t, s, newQuery(name, dns.StringToType[kind]), clientInBrazil, false)
		var got []string
		for _, rr := range m.Answer {
			got = append(got, strings.TrimPrefix(rr.String(), rr.Header().String()))
		}
		if len(m.Ns) > 0 {
			got = append(got, "SOA")
		}
		if m.Rcode != dns.RcodeSuccess {
			got = append(got, dns.RcodeToString[m.Rcode])
		}
		if strings.Join(got, ", ") != test.want || len(m.Answer) > 0 && m.Answer[0].Header().Name != name+"." {
			t.Errorf("%s: %v, want %s", test.question, m, test.want)
		}
	}
}

func TestPrivateSubnetCountsAsNone(t *testing.T) {
	s := newDomainServer(t)
	for _, text := range []string{"10.1.2.0/24", "192.168.1.0/24", "100.64.3.0/24", "127.0.0.0/24", "fd00:1::/56"} {
		p := netip.MustParsePrefix(text)
		q := newQuery("shop.example.com", dns.TypeA)
		q.Extra = nil
		q.SetEdns0(maxUDPSize, false)
		family := map[bool]uint16{true: 1, false: 2}[p.Addr().Is4()]
		q.IsEdns0().Option = []dns.EDNS0{&dns.EDNS0_SUBNET{Code: dns.EDNS0SUBNET, Family: family, SourceNetmask: uint8(p.Bits()), Address: net.IP(p.Addr().AsSlice())}}
		m, _ := respondTo(t, s, q, clientInBrazil, true)
		if m.Answer[0].(*dns.A).A.String() != "203.0.113.160" || int(m.IsEdns0().Option[0].(*dns.EDNS0_SUBNET).SourceScope) != p.Bits() {
			t.Errorf("%s: %v, want the resolver's POP, for this subnet only", text, m)
		}
	}
}
