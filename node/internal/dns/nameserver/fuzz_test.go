package nameserver

import (
	"encoding/binary"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/miekg/dns"
)

// FuzzQuery checks that no packet makes the server panic. The response must have the id and the
// question of the query, and must not be longer than the client accepts.
func FuzzQuery(f *testing.F) {
	s := newPublicServer(f, netip.MustParseAddrPort("192.0.2.53:53"))
	for _, m := range []*dns.Msg{
		newQuery("shop.internal", dns.TypeA), newQuery("_shop._tcp.internal", dns.TypeSRV, withEDNS(4096, subnetOption("200.160.2.0/24"))),
		newQuery("7.0.50.10.in-addr.arpa", dns.TypePTR), newQuery("example.com", dns.TypeA, withEDNS(1232, &dns.EDNS0_LOCAL{Code: hopsOption, Data: []byte{1}})),
		newQuery("pops.internal", dns.TypeTXT), newQuery("internal", dns.TypeAXFR), newQuery("internal", dns.TypeANY, withEDNS(0)), newQuery(`a\.b\000.internal`, dns.TypeAAAA),
		newQuery("shop.edge.example.com", dns.TypeA, withEDNS(4096, subnetOption("2a00:1::/32"))), newQuery("edge.example.com", dns.TypeNS), newQuery("example.net", dns.TypeCAA),
	} {
		packet, err := m.Pack()
		if err != nil {
			f.Fatal(err)
		}
		f.Add(packet, true)
		f.Add(packet[:len(packet)-1], false)
	}
	f.Fuzz(func(t *testing.T, packet []byte, udp bool) {
		r := s.respond(packet, netip.MustParseAddr("10.1.2.3"), udp, noon)
		if r.forward != nil {
			if _, err := r.forward.outgoingQuery(true).Pack(); err != nil {
				t.Fatalf("cannot be forwarded: %v", err)
			}
			r.packet = pack(r.forward.newResponse(dns.RcodeServerFailure, 0), r.forward.maxSize)
		}
		if r.packet == nil {
			if len(packet) >= headerLen && packet[2]&0x80 == 0 {
				t.Fatal("the query got no response")
			}
			return
		}
		m, n := unpackAnswer(t, r.packet)
		if m.Id != binary.BigEndian.Uint16(packet) || !m.Response {
			t.Fatalf("not a response to the query: %v", m)
		}
		if udp && n > maxUDPSize || n > maxTCPSize {
			t.Fatalf("%d bytes", n)
		}
		var asked dns.Msg
		if asked.Unpack(packet) == nil && m.Rcode != dns.RcodeFormatError && m.Rcode != dns.RcodeNotImplemented &&
			(len(m.Question) != 1 || len(asked.Question) != 1 || m.Question[0] != asked.Question[0]) {
			t.Fatalf("asked %v, answered %v", asked.Question, m.Question)
		}
	})
}

// FuzzNames checks that the index can be built whatever backends are called, that all its names
// are valid, and that reserved names keep their entries.
func FuzzNames(f *testing.F) {
	f.Add("shop", "sa-1", "sa")
	f.Add("nearest.shop", "backends", "eu")
	f.Add("x.backends", "_tcp", "nearest")
	f.Add("a..b", strings.Repeat(".", 255), "sa")
	f.Add(strings.Repeat("a.", 127), `\`, "sa")
	f.Add("shop", strings.Repeat("a.", 39)+"\x00\x80"+strings.Repeat(".a", 80), "sa") // one byte too long
	f.Add(strings.Repeat("a", 63), "sa-2", "sa")                                      // too long for a label once it begins with _
	f.Fuzz(func(t *testing.T, app, id, region string) {
		r, err := geo.ParseRegion(region)
		if err != nil || len(app) > mesh.MaxName || len(id) > mesh.MaxName {
			t.Skip()
		}
		s := newServer(t, newFakeMesh(Roster{POPs: []POP{{Node: id, Region: r, Alive: true, Addrs: parseAddrs("10.50.0.1"), Overlay: parseAddrs("10.50.0.1")}}, Devices: []Device{{Name: app, Addrs: parseAddrs("10.50.0.2")}}},
			backend(id, app, r, "10.50.1.1:80"), backend("sa-1", "shop", "sa", "10.50.1.2:80")))
		x := s.currentIndex(noon)
		names := slices.Collect(maps.Keys(x.names))
		for key := range x.rows.values.All() {
			prefix, _, _ := strings.Cut(key, "\x01\x00")
			labels := strings.Split(prefix, "\x01")
			slices.Reverse(labels)
			names = append(names, strings.Join(labels, ".")+".")
		}
		for _, name := range names {
			packet := make([]byte, 300)
			n, err := dns.PackDomainName(name, packet, 0, nil, false)
			if err != nil {
				t.Fatalf("%q: %v", name, err)
			}
			if n != wireLen(name) {
				t.Fatalf("%q has %d bytes, not %d", name, n, wireLen(name))
			}
			again, _, err := dns.UnpackDomainName(packet[:n], 0)
			if err != nil || dns.CanonicalName(again) != name {
				t.Fatalf("%q comes back as %q, %v", name, again, err)
			}
		}
		for name, kind := range map[string]kind{"backends": emptyNonTerminal, "_tcp": emptyNonTerminal, "peers": emptyNonTerminal, "pops": staticRecords, "regions": staticRecords, "ns": staticRecords} {
			if e := x.names[name+".internal."]; e == nil || e.kind != kind {
				t.Fatalf("%s is %+v", name, e)
			}
		}
	})
}

// BenchmarkRespond answers A queries.
func BenchmarkRespond(b *testing.B) {
	s := newServer(b, exampleMesh())
	packet, _ := newQuery("shop.internal", dns.TypeA, withEDNS(1232)).Pack()
	now := time.Now()
	b.ReportAllocs()
	for b.Loop() {
		now = now.Add(time.Second / maxAnswersPerSecond)
		s.respond(packet, clientInBrazil, true, now)
	}
}

// BenchmarkServices answers SRV queries whose records do not all fit.
func BenchmarkServices(b *testing.B) {
	s := newServer(b, newFakeMesh(Roster{}, manyBackends(90)...))
	packet, _ := newQuery("_shop._tcp.internal", dns.TypeSRV, withEDNS(1232)).Pack()
	now := time.Now()
	b.ReportAllocs()
	for b.Loop() {
		now = now.Add(time.Second / maxAnswersPerSecond)
		s.respond(packet, clientInBrazil, true, now)
	}
}

// BenchmarkIndex builds the index of 10,000 backends of 100 apps.
func BenchmarkIndex(b *testing.B) {
	var all []mesh.Backend
	for i := range 10000 {
		all = append(all, backend(fmt.Sprintf("backend-%05d", i), fmt.Sprintf("app-%d", i%100), "sa", fmt.Sprintf("10.50.%d.%d:80", 1+i/250, 1+i%250)))
	}
	p := newFakeMesh(Roster{}, all...)
	s := newServer(b, p)
	snap, roster := p.Picture()
	x := newIndex(s.zones, snap, roster, nil, noon)
	for b.Loop() {
		newIndex(s.zones, snap, roster, x, noon)
	}
}
