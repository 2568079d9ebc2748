package nameserver

import (
	"fmt"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/miekg/dns"
)

// answerFor answers a question without sockets. from is the client's address, or "" if it is
// unknown.
func answerFor(s *Server, now time.Time, name, qtype, from string) answer {
	q := question{name: dns.Fqdn(name), qtype: dns.StringToType[qtype], maxSize: maxTCPSize}
	if from != "" {
		q.client = client{addr: netip.MustParseAddr(from), singleHost: true}
	}
	z := s.zoneOf(dns.CanonicalName(q.name))
	return s.currentIndex(now).answer(q, z, s.mesh, now)
}

// answerText formats an answer with one record a line.
func answerText(a answer) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s\n", dns.RcodeToString[a.rcode])
	for _, part := range []struct {
		mark    string
		records []dns.RR
	}{{"", a.records}, {"authority ", a.authority}, {"additional ", a.additional}} {
		for _, rr := range part.records {
			fmt.Fprintf(&b, "  %s%s\n", part.mark, strings.ReplaceAll(rr.String(), "\t", " "))
		}
	}
	return b.String()
}

// goldenQuestions are the questions of the golden file. The client is in Brazil if the line has
// no address.
const goldenQuestions = `
shop.internal A
shop.internal A 93.184.216.34
shop.internal AAAA
SHOP.InterNAL A
eu.shop.internal A
eu.shop.internal AAAA
us.shop.internal AAAA
ap.shop.internal A
xx.shop.internal A
nearest.shop.internal A
nearest.shop.internal A 2a00::1
nearest.shop.internal AAAA
idle.internal A
old.internal A
nobody.internal A
spare.internal A
nearest.spare.internal AAAA
eu.spare.internal A
_spare._tcp.internal SRV
my\.app.internal A
my.app.internal A
sa.my.app.internal A
app.internal A
gr\195\182\195\159e.internal A
sa-a.backends.internal A
sa-a.backends.internal AAAA
ap-a.backends.internal A
ap-b.backends.internal A
my\ db.backends.internal A
sa.backends.internal A
us.backends.internal A
eu.backends.internal A
backends.internal A
sa-1.pops.internal A
sa-1.pops.internal AAAA
sa-2.pops.internal A
us-1.example.pops.internal A
us-1\.example.pops.internal A
example.pops.internal A
sa.pops.internal A
eu.pops.internal A
xx.pops.internal A
pops.internal A
pops.internal TXT
regions.internal TXT
laptop.peers.internal AAAA
peers.internal A
_shop._tcp.internal SRV
_shop._tcp.internal SRV 93.184.216.34
_shop._tcp.internal A
_my.app._tcp.internal SRV
_odd._tcp.internal SRV
_tcp.internal SRV
_nobody._tcp.internal SRV
internal SOA
internal NS
internal A
ns.internal A
shop.internal ANY
shop.internal MX
shop.internal CNAME
7.0.50.10.in-addr.arpa PTR
1.1.50.10.in-addr.arpa PTR
9.1.50.10.in-addr.arpa PTR
3.1.50.10.in-addr.arpa PTR
1.50.10.in-addr.arpa PTR
9.50.10.in-addr.arpa PTR
50.10.in-addr.arpa SOA
7.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.e.9.d.e.0.5.d.f.ip6.arpa PTR
e.9.d.e.0.5.d.f.ip6.arpa PTR
0.0.0.0.e.9.d.e.0.5.d.f.ip6.arpa NS
`

// TestAnswers compares the answers with testdata/answers.txt, which -update writes.
func TestAnswers(t *testing.T) {
	s := newServer(t, exampleMesh())
	var b strings.Builder
	for line := range strings.Lines(strings.TrimSpace(goldenQuestions)) {
		fields := strings.Fields(strings.ReplaceAll(line, `\ `, `\032`))
		from := "200.160.2.3"
		if len(fields) == 3 {
			from = fields[2]
		}
		q := strings.Join(fields, " ")
		if s.zoneOf(dns.CanonicalName(dns.Fqdn(fields[0]))) == nil {
			fmt.Fprintf(&b, "%s: not ours\n", q)
			continue
		}
		name := strings.ReplaceAll(fields[0], `\032`, `\ `) // as package miekg/dns reads it from a packet
		fmt.Fprintf(&b, "%s: %s", q, answerText(answerFor(s, noon, name, fields[1], from)))
	}
	const golden = "testdata/answers.txt"
	if *update {
		if err := os.WriteFile(golden, []byte(b.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(golden)
	if err != nil {
		t.Fatal(err)
	}
	if b.String() != string(want) {
		t.Errorf("answers differ from %s; got\n%s", golden, b.String())
	}
}

// answerIPs returns the addresses of an answer in their order.
func answerIPs(a answer) string {
	var list []string
	for _, rr := range a.records {
		switch rr := rr.(type) {
		case *dns.A:
			list = append(list, rr.A.String())
		case *dns.AAAA:
			list = append(list, rr.AAAA.String())
		}
	}
	return strings.Join(list, " ")
}

// TestAnswersAfterChange checks that backends that are down, full or draining are left out unless
// all are, and that the next answer follows a changed row.
func TestAnswersAfterChange(t *testing.T) {
	p := newFakeMesh(Roster{}, backend("a", "shop", "sa", "10.50.1.1:80", full), backend("b", "shop", "sa", "10.50.1.2:80"))
	s := newServer(t, p)
	now := noon
	check := func(situation, want string) {
		t.Helper()
		now = now.Add(time.Second)
		if got := answerIPs(answerFor(s, now, "shop.internal", "A", "200.160.2.3")); got != want {
			t.Errorf("%s: %q, want %q", situation, got, want)
		}
	}
	p.addConnections("a", 1)
	check("a is full", "10.50.1.2")
	p.markDown("b")
	check("b is down: a full backend is better than none", "10.50.1.1")
	p.addConnections("a", -1)
	check("a has room again", "10.50.1.1")
	p.markDown("a")
	check("a and b are down", "10.50.1.1 10.50.1.2")
	p.setBackends(backend("a", "shop", "sa", "10.50.1.1:80", draining), backend("c", "shop", "sa", "10.50.1.3:80"))
	check("a drains, b is deleted, c is new", "10.50.1.3")
	p.setBackends()
	if a := answerFor(s, now.Add(time.Second), "shop.internal", "A", ""); a.rcode != dns.RcodeNameError {
		t.Errorf("without backends: %s", answerText(a))
	}
}

// TestMixedFamilies checks that a client gets addresses of the family that it asks for, even if
// many nearer backends have the other family, and that no address comes twice.
func TestMixedFamilies(t *testing.T) {
	var all []mesh.Backend
	for i := range 20 {
		all = append(all, backend(fmt.Sprintf("six-%02d", i), "shop", "sa", fmt.Sprintf("[fd50:ed9e::%d]:80", i+1)))
	}
	all = append(all, backend("four", "shop", "ap", "10.50.1.1:80"), backend("twin", "shop", "ap", "10.50.1.1:81"))
	s := newServer(t, newFakeMesh(Roster{}, all...))
	if got := answerIPs(answerFor(s, noon, "shop.internal", "A", "200.160.2.3")); got != "10.50.1.1" {
		t.Errorf("A: %q", got)
	}
	if got := answerIPs(answerFor(s, noon, "nearest.shop.internal", "A", "200.160.2.3")); got != "10.50.1.1" {
		t.Errorf("nearest A: %q", got)
	}
	if got := strings.Fields(answerIPs(answerFor(s, noon, "shop.internal", "AAAA", "200.160.2.3"))); len(got) != maxAddrs {
		t.Errorf("AAAA: %d addresses, want %d", len(got), maxAddrs)
	}
}

// TestTTL checks that the TTL gets longer while the answer is the same, and is short again when
// it changes or other backends take connections.
func TestTTL(t *testing.T) {
	p := newFakeMesh(Roster{POPs: []POP{{Node: "sa-1", Region: "sa", Alive: true, Addrs: parseAddrs("10.50.0.7")}}},
		backend("a", "shop", "sa", "10.50.1.1:80"), backend("b", "shop", "sa", "10.50.1.2:80"))
	s := newServer(t, p)
	now := noon
	check := func(situation, name, qtype string, want uint32) {
		t.Helper()
		if got := answerFor(s, now, name, qtype, "200.160.2.3").records[0].Header().Ttl; got != want {
			t.Errorf("%s: %s %s has TTL %d, want %d", situation, name, qtype, got, want)
		}
	}
	check("at first", "shop.internal", "A", 5)
	check("at first", "sa-1.pops.internal", "A", 5)
	check("at first", "_shop._tcp.internal", "SRV", 5)
	now = now.Add(40 * time.Second)
	check("after 40 s", "shop.internal", "A", 10)
	check("after 40 s", "_shop._tcp.internal", "SRV", 10)
	now = now.Add(time.Hour)
	check("after an hour", "shop.internal", "A", 30)
	check("after an hour", "sa-1.pops.internal", "A", 30)
	p.markDown("b")
	now = now.Add(time.Second)
	check("a backend is down", "shop.internal", "A", 5)
	check("a backend is down", "sa-1.pops.internal", "A", 30)
	now = now.Add(time.Hour)
	p.setBackends(backend("a", "shop", "sa", "10.50.1.1:80"), backend("b", "shop", "sa", "10.50.1.2:80"), backend("x", "other", "sa", "10.50.1.3:80"))
	check("another app was added", "shop.internal", "A", 30)
	now = now.Add(time.Second)
	p.setBackends(backend("a", "shop", "sa", "10.50.1.9:80"), backend("b", "shop", "sa", "10.50.1.2:80"))
	check("a backend has another address", "shop.internal", "A", 5)
	check("a backend has another address", "b.backends.internal", "A", 30)
	check("a backend has another address", "a.backends.internal", "A", 5)
}

// TestWeights checks that weights are in proportion to the headroom, from 1 to 65535
// (RFC 2782).
func TestWeights(t *testing.T) {
	for _, c := range []struct {
		headroom []int64
		want     []uint16
	}{
		{[]int64{10, 30, 0}, []uint16{10, 30, 1}},
		{[]int64{1 << 30, 1 << 29, 1}, []uint16{65535, 32767, 1}},
		{[]int64{0, 0}, []uint16{1, 1}},
		{nil, []uint16{}},
	} {
		var ranked []route.Ranked
		for _, n := range c.headroom {
			ranked = append(ranked, route.Ranked{Headroom: n})
		}
		if got := srvWeights(ranked); fmt.Sprint(got) != fmt.Sprint(c.want) {
			t.Errorf("%v: %v, want %v", c.headroom, got, c.want)
		}
	}
}

// TestServiceTargets checks that the targets of SRV records have the addresses of the backends,
// whatever the IDs of the backends are.
func TestServiceTargets(t *testing.T) {
	long := strings.Repeat("x", 64)
	s := newServer(t, newFakeMesh(Roster{},
		backend("plain", "shop", "sa", "10.50.1.1:80"), backend("with.dots", "shop", "sa", "10.50.1.2:80"), backend("Upper_Case", "shop", "sa", "10.50.1.3:80"),
		backend("10.50.1.4:80", "shop", "sa", "10.50.1.4:80"), backend("a b\\c\"d(e)", "shop", "sa", "10.50.1.5:80"), backend("ünï", "shop", "sa", "10.50.1.6:80"),
		backend("sa", "shop", "sa", "10.50.1.7:80"), backend(long, "shop", "sa", "10.50.1.8:80"), backend("upper_case", "shop", "sa", "10.50.1.9:80"),
		backend("dot.", "shop", "sa", "10.50.1.10:80"), backend("..", "shop", "sa", "10.50.1.11:80"), backend(`back\`, "shop", "sa", "10.50.1.12:80"),
	))
	found := map[string]bool{}
	for _, rr := range answerFor(s, noon, "_shop._tcp.internal", "SRV", "").records {
		target := rr.(*dns.SRV).Target
		packet := make([]byte, 300)
		n, err := dns.PackDomainName(target, packet, 0, nil, false)
		if err != nil {
			t.Errorf("%s: %v", target, err)
			continue
		}
		asked, _, err := dns.UnpackDomainName(packet[:n], 0) // as it comes back in a query
		if err != nil {
			t.Errorf("%s: %v", target, err)
		}
		got := answerIPs(answerFor(s, noon, asked, "A", ""))
		if got == "" || strings.Contains(got, " ") || found[got] {
			t.Errorf("%s has %q", asked, got)
		}
		found[got] = true
	}
	// Three are not found: one is called like a region, one id is too long, and two ids differ
	// only in case.
	if len(found) != 9 {
		t.Errorf("%d of 9 found: %v", len(found), found)
	}
}

// TestIndexIsReused checks that the index is only built again after a change, and not for each
// query.
func TestIndexIsReused(t *testing.T) {
	p := exampleMesh()
	s := newServer(t, p)
	first := s.currentIndex(noon)
	if s.currentIndex(noon.Add(time.Hour)) != first {
		t.Error("the index was built again without a change")
	}
	p.roster.Store(&Roster{})
	if s.currentIndex(time.Now().Add(time.Hour)) == first {
		t.Error("the index was not built again for another roster")
	}
}

func TestAddressOfAnotherRegionsNetworkIsNotGivenOut(t *testing.T) {
	own := backend("own", "shop", "sa", "10.0.0.1:80", func(b *mesh.Backend) { b.At = "region:sa" })
	far := backend("far", "shop", "eu", "10.0.0.1:80", func(b *mesh.Backend) { b.At, b.Through = "region:eu", "region:eu" })
	s := newServer(t, newFakeMesh(Roster{}, own, far))
	for name, want := range map[string]int{"own.backends.internal": 1, "far.backends.internal": 0, "shop.internal": 0} {
		if a := answerFor(s, time.Now(), name, "A", ""); len(a.records) != want {
			t.Errorf("%s: %s", name, answerText(a))
		}
	}
}
