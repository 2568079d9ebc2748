package names

import (
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/miekg/dns"
)

// TestPublicZone: every POP answers for the public zone, and all give the same addresses: those of the
// POPs that are nearest to the client and can serve.
func TestPublicZone(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.PlanMesh(t, 3, harness.WithDNS, "EDGEPROXY_PUBLIC_ZONE=Edge.Example.com")
	public := map[string]string{}
	for i, p := range m.POPs {
		region := p.Setting("EDGEPROXY_REGION")
		public[region] = fmt.Sprintf("203.0.113.%d", i+1)
		p.SetEnv("EDGEPROXY_PUBLIC_ADDR", public[region])
		p.SetEnv("EDGEPROXY_NODE_ID", region+"-1")
	}
	m.POPs[1].SetEnv("EDGEPROXY_CLIENT_REGION", "nearest")
	m.Start(t)
	sa, us := m.POPs[0], m.POPs[1]
	sa.SQL(t, harness.InsertSQL(harness.StartBackend(t, "b", "sa").Row().WithApp("web")))
	answers := func(country, want string) {
		t.Helper()
		for _, p := range m.POPs {
			harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckDNSAnswer(country, want) }) // DNS names a POP ten seconds after it has become ready
		}
	}
	answers("BR", public["sa"])
	answers("US", public["us"])
	answers("DE", public["eu"])
	testEqualAnswers(t, m)
	testUnservedApp(t, m)
	testClientRegion(t, sa, us)

	if _, out, _ := us.Run(t, "explain", "200.160.2.3", "--app", "web", "--api", us.API); !strings.HasPrefix(out, "Public DNS sends the client to sa-1. If it connects to this POP:\n200.160.2.3 (BR, region sa) goes to b:") {
		t.Errorf("explain says %s", out)
	}

	sa.MustRun(t, "pop", "drain", us.Node)
	answers("US", public["eu"]) // 7,800 km from the middle of the country, and sa is 8,900 km away
	sa.MustRun(t, "pop", "enable", us.Node)
	answers("US", public["us"])

	// A POP stays in the answers while it is upgraded.
	us.UpgradeWithOverlap(t)
	for end := time.Now().Add(3 * time.Second); time.Now().Before(end); <-time.After(50 * time.Millisecond) {
		for _, p := range m.POPs {
			if err := p.CheckDNSAnswer("US", public["us"]); err != nil {
				t.Fatalf("during an upgrade: %v", err)
			}
		}
	}

	// A POP that stops leaves the answers, but still serves clients that have an older answer.
	if err := syscall.Kill(us.PID, syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	m.POPs = []*harness.POP{sa, m.POPs[2]}
	answers("US", public["eu"]) // 7,800 km from the middle of the country, and sa is 8,900 km away

	if err := us.CheckBackend("", "b"); err != nil {
		t.Errorf("while it stops: %v", err)
	}
	harness.Eventually(t, 20*time.Second, func() error { // a second signal ends it at once, not after 35 s
		if harness.IsRunning(us.PID) {
			_ = syscall.Kill(us.PID, syscall.SIGTERM) // it ignores one that follows the first too soon
			return errors.New("it does not end")
		}
		return nil
	})

	for _, c := range []struct {
		name, qtype string
		rcode       int
		answer      string
	}{
		{"web.edge.example.com", "AAAA", dns.RcodeSuccess, ""},
		{"x.web.edge.example.com", "A", dns.RcodeNameError, ""},
		{"other.edge.example.com", "A", dns.RcodeNameError, ""},
		{"edge.example.com", "NS", dns.RcodeSuccess, "ns1.edge.example.com. ns2.edge.example.com."},
		{"ns2.edge.example.com", "A", dns.RcodeSuccess, public["eu"]},
		{"example.com", "A", dns.RcodeRefused, ""},
	} {
		for _, p := range m.POPs {
			harness.Eventually(t, harness.WaitTimeout, func() error {
				answer, err := p.QueryDNS(harness.Lookup{Name: c.name, Qtype: c.qtype})
				if err != nil {
					return err
				}
				var got []string
				for _, rr := range answer.Answer {
					got = append(got, strings.TrimPrefix(rr.String(), rr.Header().String()))
				}
				if answer.Rcode != c.rcode || strings.Join(got, " ") != c.answer {
					return fmt.Errorf("%s %s: %v, want %s %q", c.name, c.qtype, answer, dns.RcodeToString[c.rcode], c.answer)
				}
				return nil
			})
		}
	}

	// One POP is left: another one was forgotten, and the third is killed.
	sa.MustRun(t, "pop", "forget", us.Node)
	harness.Eventually(t, harness.WaitTimeout, func() error { // the other POPs must first detect that it is dead
		if slices.ContainsFunc(sa.Status(t).Members, func(x api.Member) bool { return x.Name == us.Node }) {
			return errors.New("it is still a member")
		}
		return nil
	})
	eu := m.POPs[1]
	eu.Kill(t)
	m.POPs = []*harness.POP{sa}
	for _, country := range []string{"BR", "US", "DE", "JP", "CA"} {
		answers(country, public["sa"])
	}
	delegated := func() string {
		_, out, _ := sa.Run(t, "dns", "delegation", "--api", sa.API, "--resolver", sa.DNS)
		return out
	}
	const lost = "Ns2 cannot answer DNS queries, because no POP has the address"
	if out := delegated(); strings.Contains(out, lost) {
		t.Errorf("a name server that may be back: %s", out)
	}
	sa.MustRun(t, "pop", "forget", eu.Node)
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if out := delegated(); !strings.Contains(out, lost) {
			return fmt.Errorf("a name server that was forgotten: %s", out)
		}
		return nil
	})
}

// testEqualAnswers checks that all POPs give the same answers for clients on five continents: it must
// not matter which POP a resolver asks.
func testEqualAnswers(t *testing.T, m *harness.Mesh) {
	t.Helper()
	for _, network := range []string{"8.8.8.0/24", "24.48.0.0/24", "193.99.144.0/24", "197.248.0.0/24", "200.160.0.0/24", "203.178.141.0/24"} {
		var first string
		for i, p := range m.POPs {
			answer := p.MustQueryDNS(t, harness.Lookup{Name: "web.edge.example.com", Qtype: "A", Subnet: network})
			got := fmt.Sprint(answer.Answer, answer.IsEdns0().Option)
			if i == 0 {
				first = got
			}
			if len(answer.Answer) == 0 || got != first {
				t.Errorf("for clients of %s %s answers %s, and %s %s", network, m.POPs[0].Node, first, p.Node, got)
			}
		}
	}
}

// testClientRegion checks the setting client_region, which is nearest only at us. It also chooses the name servers.
func testClientRegion(t *testing.T, sa, us *harness.POP) {
	t.Helper()
	for _, region := range []string{"sa", "us"} {
		sa.SQL(t, harness.InsertSQL(harness.StartBackend(t, "shop-"+region, region).Row().WithApp("shop")))
	}
	prints := func(p *harness.POP, pattern string, args ...string) {
		t.Helper()
		harness.Eventually(t, harness.WaitTimeout, func() error {
			if _, out, errs := p.Run(t, append(args, "--api", p.API)...); !regexp.MustCompile(pattern).MatchString(out) {
				return fmt.Errorf("%v at %s prints %s%s, want %s", args, p.Node, out, errs, pattern)
			}
			return nil
		})
	}
	prints(sa, `(?s)take a detour: .*VE.*client_region: nearest`, "dns", "delegation", "--servers", "sa-1,eu-1", "--resolver", sa.DNS)
	prints(us, `region us by client_region: nearest\) goes to shop-us`, "explain", "193.99.144.80", "--app", "shop")
	prints(us, `\(BR, region sa\) goes to shop-sa`, "explain", "200.160.2.3", "--app", "shop")
	sa.SQL(t, "DELETE FROM backends WHERE app = 'shop'")
	prints(us, `there is no backend`, "explain", "200.160.2.3", "--app", "shop")
}

// testUnservedApp checks an app whose only backend is down: clients are sent to the POPs all the same,
// and each POP logs the problem once.
func testUnservedApp(t *testing.T, m *harness.Mesh) {
	t.Helper()
	m.POPs[0].SQL(t, harness.InsertSQL(harness.BackendRow("gone", "sa", harness.RefusingAddr(t)).WithApp("old")))
	for _, p := range m.POPs {
		harness.Eventually(t, harness.WaitTimeout, func() error {
			if answer := p.MustQueryDNS(t, harness.Lookup{Name: "old.edge.example.com", Qtype: "A"}); len(answer.Answer) == 0 {
				return fmt.Errorf("%s names no POP for an app that nobody can serve: %v", p.Node, answer)
			}
			if p.Metric(t, "edgeproxy_dns_unserved_total") == 0 {
				return fmt.Errorf("%s counts no answer", p.Node)
			}
			return nil
		})
		p.ExpectLog(t, "no backend can serve the app, but public DNS")
		if n := strings.Count(p.Log.String(), "no backend can serve the app, but public DNS"); n != 1 {
			t.Errorf("%s logs %d times that nobody can serve the app, want once", p.Node, n)
		}
	}
}

// TestPublicZoneOfAPOPAlone: a POP that has no rows and finds no other POP does not know which apps
// there are. It answers SERVFAIL at first, and NXDOMAIN once it has looked for long enough.
func TestPublicZoneOfAPOPAlone(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.NewPOP(t, harness.WithDNS, "EDGEPROXY_PUBLIC_ZONE=edge.example.com", "EDGEPROXY_PUBLIC_ADDR=203.0.113.1", "EDGEPROXY_JOIN="+harness.FreeAddress(t))
	p.Launch(t)
	rcode := func(want int) error {
		answer, err := p.QueryDNS(harness.Lookup{Name: "web.edge.example.com", Qtype: "A"})
		if err == nil && answer.Rcode != want {
			err = fmt.Errorf("%v, want %s", answer, dns.RcodeToString[want])
		}
		return err
	}
	harness.Eventually(t, harness.WaitTimeout, p.FindAddresses)
	harness.Eventually(t, harness.WaitTimeout, func() error { return rcode(dns.RcodeServerFailure) }) // after which resolvers ask another name server
	harness.Eventually(t, harness.WaitTimeout, func() error { return rcode(dns.RcodeNameError) })
}

// TestDNSBesideAnother: another program uses the port at one of this machine's addresses, as
// systemd-resolved does at 127.0.0.53:53. The POP answers at the others, also after an upgrade.
func TestDNSBesideAnother(t *testing.T) {
	needs.Declare(t, needs.Time)
	port := fmt.Sprint(harness.FreeUDP(t))
	tcp, tcpErr := net.Listen("tcp", "127.0.0.53:"+port)
	udp, udpErr := net.ListenPacket("udp", "127.0.0.53:"+port)
	if err := errors.Join(tcpErr, udpErr); err != nil {
		t.Fatal(err)
	}
	defer tcp.Close()
	defer udp.Close()
	p := harness.StartPOP(t, shopRows(), "EDGEPROXY_DNS_ADDR=:"+port, harness.NoHealthChecks)
	for range 2 {
		if got := p.Dig(t, harness.Lookup{Name: "eu.shop.internal", Qtype: "A"}); got != "10.50.3.1" || !strings.HasSuffix(p.DNS, ":"+port) {
			t.Errorf("%q at %s", got, p.DNS)
		}
		p.Upgrade(t)
	}
}
