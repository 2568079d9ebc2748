package names

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/miekg/dns"
)

// rowAt returns a row at an address where no backend has to run.
func rowAt(id, app, region, addr string) harness.Row {
	r := harness.BackendRow(id, region, netip.MustParseAddrPort(addr))
	r.App = app
	return r
}

// shopRows returns the rows of an app with a backend in each of three regions.
func shopRows() []harness.Row {
	return []harness.Row{rowAt("sa-a", "shop", "sa", "10.50.1.1:8080"), rowAt("eu-a", "shop", "eu", "10.50.3.1:8443"), rowAt("us-six", "shop", "us", "[fd50:ed9e:0:2::1]:80")}
}

// TestDNS: a POP answers queries for every kind of name and record.
func TestDNS(t *testing.T) {
	needs.Declare(t)
	p := harness.StartPOP(t, shopRows(), harness.WithDNS, harness.NoHealthChecks, "EDGEPROXY_NODE_ID=sa-pop", "EDGEPROXY_ADVERTISE_ADDR=127.0.0.1")
	for _, c := range []struct {
		harness.Lookup
		want string
	}{
		{harness.Lookup{Name: "shop.internal", Qtype: "A"}, "10.50.1.1\n10.50.3.1"},
		{harness.Lookup{Name: "shop.internal", Qtype: "AAAA"}, "fd50:ed9e:0:2::1"},
		{harness.Lookup{Name: "SHOP.Internal", Qtype: "A", TCP: true}, "10.50.1.1\n10.50.3.1"},
		{harness.Lookup{Name: "eu.shop.internal", Qtype: "A"}, "10.50.3.1"},
		{harness.Lookup{Name: "nearest.shop.internal", Qtype: "A"}, "10.50.1.1"},
		{harness.Lookup{Name: "nearest.shop.internal", Qtype: "A", Subnet: "78.46.0.0/24"}, "10.50.3.1"},
		{harness.Lookup{Name: "shop.internal", Qtype: "A", Subnet: "2a01:4f8::/32"}, "10.50.3.1\n10.50.1.1"},
		{harness.Lookup{Name: "shop.internal", Qtype: "A", Subnet: "200.160.2.0/24"}, "10.50.1.1\n10.50.3.1"},
		{harness.Lookup{Name: "sa-a.backends.internal", Qtype: "A"}, "10.50.1.1"},
		{harness.Lookup{Name: "eu.backends.internal", Qtype: "A"}, "10.50.3.1"},
		{harness.Lookup{Name: "sa-pop.pops.internal", Qtype: "A"}, "127.0.0.1"},
		{harness.Lookup{Name: "sa.pops.internal", Qtype: "A"}, "127.0.0.1"},
		{harness.Lookup{Name: "_shop._tcp.internal", Qtype: "SRV"}, "0 100 8080 sa-a.backends.internal.\n2 100 80 us-six.backends.internal.\n2 100 8443 eu-a.backends.internal."},
		{harness.Lookup{Name: "regions.internal", Qtype: "TXT"}, `"eu,sa,us"`},
		{harness.Lookup{Name: "pops.internal", Qtype: "TXT"}, `"node=sa-pop,region=sa,ip=127.0.0.1"`},
		{harness.Lookup{Name: "1.3.50.10.in-addr.arpa", Qtype: "PTR"}, "eu-a.backends.internal."},
		{harness.Lookup{Name: "1.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.2.0.0.0.0.0.0.0.e.9.d.e.0.5.d.f.ip6.arpa", Qtype: "PTR"}, "us-six.backends.internal."},
		{harness.Lookup{Name: "internal", Qtype: "NS"}, "ns.internal."},
		{harness.Lookup{Name: "ns.internal", Qtype: "A"}, "127.0.0.1"},
		{harness.Lookup{Name: "shop.internal", Qtype: "MX"}, ""},
		{harness.Lookup{Name: "nobody.internal", Qtype: "A"}, ""},
	} {
		if got := p.Dig(t, c.Lookup); got != c.want {
			t.Errorf("%+v: %q, want %q", c.Lookup, got, c.want)
		}
	}
	for name, want := range map[string]int{
		"nobody.internal": dns.RcodeNameError, "pops.internal": dns.RcodeSuccess, "backends.internal": dns.RcodeSuccess,
		"ap.shop.internal": dns.RcodeNameError, "example.com": dns.RcodeRefused, "9.9.50.10.in-addr.arpa": dns.RcodeNameError,
	} {
		m := p.MustQueryDNS(t, harness.Lookup{Name: name, Qtype: "A"})
		if m.Rcode != want || len(m.Answer) > 0 {
			t.Errorf("%s: %v, want %s without an answer", name, m, dns.RcodeToString[want])
		}
		if want == dns.RcodeRefused {
			continue
		}
		if len(m.Ns) != 1 || m.Ns[0].Header().Rrtype != dns.TypeSOA || m.Ns[0].Header().Ttl > 5 {
			t.Errorf("%s: %v, want the SOA, for 5 s", name, m.Ns)
		}
	}
	if st := p.Status(t); st.DNS != p.DNS || st.DNS == "" {
		t.Errorf("status says %q, the address file %q", st.DNS, p.DNS)
	}
	p.WaitFor(t, func() error { // the POP counts an answer after it has sent it
		if n := p.Metric(t, "edgeproxy_dns_queries_total", `proto="udp"`, `rcode="NXDOMAIN"`); n < 3 {
			return fmt.Errorf("%v answers NXDOMAIN counted, want 3 at least", n)
		}
		return nil
	})
	if n := p.Metric(t, "edgeproxy_bindings"); n != 0 {
		t.Errorf("%v bindings after queries, want none", n)
	}
}

// TestDNSResolvers: a program's resolver, here Go's, finds addresses, SRV and
// TXT records, and the names of addresses.
func TestDNSResolvers(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartPOP(t, shopRows(), harness.WithDNS, harness.NoHealthChecks)
	r := p.Resolver()
	addrs, err := r.LookupHost(t.Context(), "shop.internal.")
	slices.Sort(addrs)
	if want := []string{"10.50.1.1", "10.50.3.1", "fd50:ed9e:0:2::1"}; err != nil || !slices.Equal(addrs, want) {
		t.Errorf("%v, %v, want %v", addrs, err, want)
	}
	_, srv, err := r.LookupSRV(t.Context(), "shop", "tcp", "internal.")
	if err != nil || len(srv) != 3 || srv[0].Target != "sa-a.backends.internal." || srv[0].Port != 8080 {
		t.Errorf("%v, %v", srv, err)
	}
	if text, err := r.LookupTXT(t.Context(), "regions.internal."); err != nil || !slices.Equal(text, []string{"eu,sa,us"}) {
		t.Errorf("%q, %v", text, err)
	}
	if names, err := r.LookupAddr(t.Context(), "10.50.1.1"); err != nil || !slices.Equal(names, []string{"sa-a.backends.internal."}) {
		t.Errorf("%q, %v", names, err)
	}
	if _, err := r.LookupHost(t.Context(), "nobody.internal."); !harness.IsNotFound(err) {
		t.Errorf("a name that is not there: %v", err)
	}
}

// TestDNSLikeSystemdResolved: a POP answers queries as systemd-resolved sends
// them: several at once from one socket, with letters in mixed case, and at
// first with EDNS and DO, which a server may not know.
func TestDNSLikeSystemdResolved(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartPOP(t, shopRows(), harness.WithDNS, harness.NoHealthChecks)
	conn, err := net.Dial("udp", p.DNS)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(harness.WaitTimeout))
	const name = "nEaResT.ShOp.inTERnal."
	asked := map[uint16]dns.Question{}
	for _, qtype := range []uint16{dns.TypeA, dns.TypeAAAA, dns.TypeSOA, dns.TypeDS} {
		m := new(dns.Msg).SetQuestion(name, qtype)
		m.Id, m.AuthenticatedData = qtype, true
		m.SetEdns0(65494, true)
		asked[m.Id] = m.Question[0]
		if err := (&dns.Conn{Conn: conn}).WriteMsg(m); err != nil {
			t.Fatal(err)
		}
	}
	for range len(asked) {
		m, err := (&dns.Conn{Conn: conn, UDPSize: 65494}).ReadMsg()
		if err != nil {
			t.Fatal(err)
		}
		q := m.Question[0]
		if q != asked[m.Id] || m.Rcode != dns.RcodeSuccess || m.IsEdns0() == nil || !m.IsEdns0().Do() || m.AuthenticatedData {
			t.Errorf("answer to %v: %v", asked[m.Id], m)
		}
		if want := q.Qtype == dns.TypeA || q.Qtype == dns.TypeAAAA; (len(m.Answer) == 1) != want {
			t.Errorf("%s: %v", dns.TypeToString[q.Qtype], m.Answer)
		}
		delete(asked, m.Id)
	}
}

// TestDNSFollowsTheMesh: when rows change on one POP, the DNS answers of
// another POP usually change within 100 ms.
func TestDNSFollowsTheMesh(t *testing.T) {
	needs.Declare(t, needs.Time, needs.Stopwatch)
	m := harness.NewMesh(t, 2, harness.WithDNS, harness.NoHealthChecks)
	writer := harness.OpenSQL(t, m.POPs[0].DB)
	var took []time.Duration
	change := func(statement, name string, want ...string) {
		t.Helper()
		writer.Exec(t, statement)
		began := time.Now()
		if err := harness.PollFast(func() error { return m.POPs[1].CheckAddresses(name, want...) }); err != nil {
			t.Fatal(err, harness.States(m.POPs...))
		}
		took = append(took, time.Since(began))
		<-time.After(20 * time.Millisecond)
	}
	change(harness.InsertSQL(rowAt("a", "shop", "sa", "10.50.1.1:80")), "shop.internal", "10.50.1.1")
	for i := range 10 {
		two := fmt.Sprintf("10.50.1.%d", 2+i)
		change(harness.InsertSQL(rowAt("b", "shop", "us", two+":80")), "shop.internal", "10.50.1.1", two)
		change("UPDATE backends SET wg_ip='10.50.2.1' WHERE id='b'", "b.backends.internal", "10.50.2.1")
		change("DELETE FROM backends WHERE id='b'", "shop.internal", "10.50.1.1")
	}
	t.Logf("from the commit on one POP to the answer of the other: %s", harness.Quantiles(took))
	if median := harness.Median(took); median > harness.TimeLimit(t, 100*time.Millisecond) {
		t.Errorf("half of the changes took %s or more, want 100 ms", median)
	}
	harness.Eventually(t, harness.WaitTimeout, func() error {
		text := m.POPs[0].Dig(t, harness.Lookup{Name: "pops.internal", Qtype: "TXT"})
		if strings.Count(text, "node=") != 2 || !strings.Contains(text, "region=us") {
			return fmt.Errorf("POPs: %s", text)
		}
		return m.POPs[0].CheckAddresses(m.POPs[1].Node+".pops.internal", strings.Split(m.POPs[1].Setting("EDGEPROXY_GOSSIP_ADDR"), ":")[0])
	})
}

// TestDNSLeavesOut: answers leave out backends that are down or full, unless there is no other.
func TestDNSLeavesOut(t *testing.T) {
	needs.Declare(t, needs.Time, needs.Hosts)
	one, two := harness.NewStoppableBackend(t), harness.NewStoppableBackend(t)
	ipA, ipB := one.Addr.Addr().String(), two.Addr.Addr().String()
	a, b := harness.BackendRow("a", "sa", one.Addr), harness.BackendRow("b", "sa", two.Addr)
	a.Hard = 1
	p := harness.StartPOP(t, []harness.Row{a, b}, harness.WithDNS, harness.NoAffinity, "EDGEPROXY_HEALTH_CHECK=tcp interval=200ms timeout=30s rise=1 fall=1")
	is := func(want ...string) {
		t.Helper()
		harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckAddresses("myapp.internal", want...) })
	}
	is(ipA, ipB)
	p.SQL(t, "UPDATE backends SET healthy=0 WHERE id='b'")
	is(ipA)
	v := p.ConnectToBackend(t, "")
	harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckState("a", "full") })
	is(ipA) // full, but the only one
	p.SQL(t, "UPDATE backends SET healthy=1 WHERE id='b'")
	is(ipB)
	v.Close()
	is(ipA, ipB)
	two.Stop()
	is(ipA)
	one.Stop()
	harness.Eventually(t, harness.WaitTimeout, func() error { return errors.Join(p.CheckState("a", "down"), p.CheckState("b", "down")) })
	is(ipA, ipB) // better an address that may be down than none
}

// TestDNSLarge: an answer that is too large for a UDP packet is truncated, and complete by TCP.
func TestDNSLarge(t *testing.T) {
	needs.Declare(t, needs.Time)
	var rows []harness.Row
	for i := range 60 {
		rows = append(rows, rowAt(fmt.Sprintf("a-backend-of-the-shop-%02d", i), "shop", "sa", fmt.Sprintf("10.50.1.%d:80", i+1)))
	}
	p := harness.StartPOP(t, rows, harness.WithDNS, harness.NoHealthChecks)
	all := harness.Lookup{Name: "_shop._tcp.internal", Qtype: "SRV"}
	m := p.MustQueryDNS(t, all)
	if m.Compress = true; !m.Truncated || m.Len() > 1232 {
		t.Errorf("by UDP: truncated %v, %d bytes", m.Truncated, m.Len())
	}
	if n := len(strings.Split(p.Dig(t, all), "\n")); n != 60 { // dig asks again by TCP
		t.Errorf("dig has %d records, want 60", n)
	}
	all.TCP = true
	if m := p.MustQueryDNS(t, all); m.Truncated || len(m.Answer) != 60 || len(m.Extra) != 61 {
		t.Errorf("by TCP: truncated %v, %d records, %d more", m.Truncated, len(m.Answer), len(m.Extra))
	}
	if m := p.MustQueryDNS(t, harness.Lookup{Name: "shop.internal", Qtype: "A"}); len(m.Answer) != 8 || m.Truncated {
		t.Errorf("%d addresses, want the 8 best", len(m.Answer))
	}
}

// TestDNSJunk: thousands of packets that are no queries do the POP no harm.
func TestDNSJunk(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartPOP(t, shopRows(), harness.WithDNS, harness.NoHealthChecks)
	r := harness.NewRand(t)
	good, err := new(dns.Msg).SetQuestion("shop.internal.", dns.TypeA).SetEdns0(1232, true).Pack()
	if err != nil {
		t.Fatal(err)
	}
	junk := func() []byte {
		if r.IntN(2) == 0 { // a query with some wrong bytes, cut short
			b := slices.Clone(good)
			for range 1 + r.IntN(4) {
				b[r.IntN(len(b))] = byte(r.Uint32())
			}
			return b[:r.IntN(len(b)+1)]
		}
		b := make([]byte, r.IntN(1400))
		for i := range b {
			b[i] = byte(r.Uint32())
		}
		return b
	}
	udp, err := net.Dial("udp", p.DNS)
	if err != nil {
		t.Fatal(err)
	}
	defer udp.Close()
	for range 5000 {
		if _, err := udp.Write(junk()); err != nil {
			t.Fatal(err)
		}
	}
	for range 50 {
		tcp, err := net.Dial("tcp", p.DNS)
		if err != nil {
			t.Fatal(err)
		}
		_, _ = tcp.Write(append(junk(), junk()...)) // the POP may have closed the connection
		tcp.Close()
	}
	harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckAddresses("shop.internal", "10.50.1.1", "10.50.3.1") })
	if err := p.CheckReady(); err != nil {
		t.Error(err)
	}
}

// TestDNSForwards: a POP forwards queries for other domains to the configured
// servers, here to another POP with its own domain.
func TestDNSForwards(t *testing.T) {
	needs.Declare(t, needs.Time)
	other := harness.StartPOP(t, shopRows(), harness.WithDNS, harness.NoHealthChecks, "EDGEPROXY_DNS_DOMAIN=mesh.example")
	servers := harness.FreeAddress(t) + strings.Repeat(","+other.DNS, 3) // each entry has only 1.5 s to answer
	p := harness.StartPOP(t, nil, harness.WithDNS, harness.NoHealthChecks, "EDGEPROXY_DNS_FORWARD="+servers)
	m := p.MustQueryDNS(t, harness.Lookup{Name: "shop.mesh.example", Qtype: "A"})
	if len(m.Answer) != 2 || m.Authoritative || !m.RecursionAvailable {
		t.Errorf("forwarded: %v", m)
	}
	if m := p.MustQueryDNS(t, harness.Lookup{Name: "nobody.mesh.example", Qtype: "A", TCP: true}); m.Rcode != dns.RcodeNameError || len(m.Ns) != 1 {
		t.Errorf("forwarded: %v", m)
	}
	if m := other.MustQueryDNS(t, harness.Lookup{Name: "shop.internal", Qtype: "A"}); m.Rcode != dns.RcodeRefused {
		t.Errorf("not forwarded: %v", m)
	}
}

// TestDNSAddressTaken: if the DNS address is in use, the error names the setting and the remedy.
func TestDNSAddressTaken(t *testing.T) {
	needs.Declare(t, needs.Time)
	taken, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	harness.NewPOP(t, "EDGEPROXY_DNS_ADDR="+taken.LocalAddr().String()).CheckStartFails(t, 1, "EDGEPROXY_DNS_ADDR", "in use", "choose another port")
}
