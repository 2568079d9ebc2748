package names

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/miekg/dns"
)

// TestFrontDoorWithoutWay: a POP loses its way to all backends, and later its public address. Its region's clients,
// whose resolver keeps answers for their TTL, are served elsewhere within 45 s. An upgrade does not bring it back.
func TestFrontDoorWithoutWay(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Root, needs.Debian("unbound"))
	m, net := harness.PlanNetMesh(t, 3, "EDGEPROXY_PUBLIC_ZONE=edge.example.com")
	for i, p := range m.POPs {
		p.SetEnv("EDGEPROXY_PUBLIC_ADDR", net.Addr(i))
		p.SetEnv("EDGEPROXY_DNS_ADDR", net.Addr(i)+":53")
	}
	m.Start(t)
	sa, us := m.POPs[0], m.POPs[1]
	backend := harness.StartBackendOn(t, "a", "us", net.HostAddr())
	sa.SQL(t, harness.InsertSQL(harness.BackendRow("a", "us", backend).WithApp("web")))
	named := func(pop int) {
		t.Helper()
		harness.Eventually(t, harness.WaitTimeout, func() error { return sa.CheckDNSAnswer("US", net.Addr(pop)) })
	}
	drop := func(hook, match string) time.Time {
		net.Nft(t, 1, fmt.Sprintf("table inet cut {\n chain c {\n type filter hook %s priority 0\n %s drop\n }\n}\n", hook, match))
		return time.Now()
	}
	heal := func() {
		net.Nft(t, 1, "delete table inet cut\n")
		named(1)
		harness.WaitForWarning(t, sa, false, "leaves out")
	}
	named(1)

	began := drop("output", fmt.Sprintf("tcp dport %d", backend.Port()))
	named(2)
	if took := time.Since(began); took > harness.TimeLimit(t, 45*time.Second-publicTTL) {
		t.Errorf("without any client, the POP was named for %s: with the TTL that is more than 45 s", took)
	}
	t.Logf("without its backends and without clients, the POP was named for %s", time.Since(began))
	harness.WaitForWarning(t, sa, true, "public DNS leaves out POP "+us.Node+" for web: the POP reaches none of the backends")
	us.UpgradeWithOverlap(t)
	for end := time.Now().Add(4 * time.Second); time.Now().Before(end); <-time.After(100 * time.Millisecond) {
		if err := sa.CheckDNSAnswer("US", net.Addr(2)); err != nil {
			t.Fatalf("after an upgrade: %v", err)
		}
	}
	heal()

	began = drop("input", "tcp dport { 53, 8080 }")
	named(2)
	t.Logf("without its public address, the POP was named for %s", time.Since(began))
	harness.WaitForWarning(t, sa, true, "public DNS leaves out "+net.Addr(1))
	heal()

	clients := newPublicClients(t, harness.StartResolver(t, "unbound", unboundConfig, net.Addr(0)), "US")
	clients.start(t)
	began = drop("output", fmt.Sprintf("tcp dport %d", backend.Port()))
	harness.Eventually(t, harness.TimeLimit(t, 45*time.Second), func() error {
		for _, x := range clients.resultsSince(began) {
			if x.err == nil && x.pop == net.Addr(2) {
				return nil
			}
		}
		return errors.New("no client is served")
	})
	t.Logf("through Unbound, clients were served again after %s", time.Since(began))
}

// TestResolversWholeDomain: the records of a whole domain, added at one POP, arrive through Unbound and BIND from another.
func TestResolversWholeDomain(t *testing.T) {
	needs.Declare(t, needs.Debian("unbound", "bind9"))
	m := harness.PlanMesh(t, 2, harness.WithDNS, "EDGEPROXY_PUBLIC_ZONE=example.com")
	admin, server := m.POPs[0], m.POPs[1]
	server.SetEnv("EDGEPROXY_PUBLIC_ADDR", "203.0.113.1")
	m.Start(t)
	admin.SQL(t, harness.InsertSQL(harness.StartBackend(t, "b", "sa").Row().WithApp("web")))
	key := strings.Repeat("0123456789", 400)
	for _, record := range []string{"example.com ALIAS web", "@ MX 10 mail.example.net", "www.example.com. CNAME example.com",
		"_sip._tcp SRV 0 5 5060 sip", "*.shop ALIAS web", `@ TXT "v=spf1" " -all"`, "s1._domainkey TXT " + key} {
		admin.MustRun(t, append([]string{"dns", "record", "add"}, strings.SplitN(record, " ", 3)...)...)
	}
	harness.Eventually(t, harness.WaitTimeout, func() error {
		answer, err := server.QueryDNS(harness.Lookup{Name: "s1._domainkey.example.com", Qtype: "TXT"})
		if err == nil && answer.Rcode != dns.RcodeSuccess {
			err = fmt.Errorf("%v", answer)
		}
		return err
	})
	host, port, _ := strings.Cut(server.DNS, ":")
	for _, r := range []struct{ program, config, server string }{
		{"unbound", unboundConfig, host + "@" + port}, {"named", harness.NamedConfig, "type forward; forward only; forwarders { " + host + " port " + port},
	} {
		resolver := harness.StartResolver(t, r.program, strings.ReplaceAll(r.config, "edge.example.com", "example.com"), r.server)
		for question, want := range map[string]string{
			"example.com A": "203.0.113.1", "example.com MX": "10 mail.example.net.", "www.example.com A": "example.com.203.0.113.1",
			"_sip._tcp.example.com SRV": "0 5 5060 sip.example.com.", "a.b.shop.example.com A": "203.0.113.1",
			"example.com TXT": `"v=spf1 -all"`, "s1._domainkey.example.com TXT": `"` + key + `"`,
		} {
			name, kind, _ := strings.Cut(question, " ")
			harness.Eventually(t, harness.WaitTimeout, func() error {
				answer, _, err := (&dns.Client{Net: "tcp"}).Exchange(new(dns.Msg).SetQuestion(name+".", dns.StringToType[kind]), resolver)
				if err != nil {
					return err
				}
				got := ""
				for _, rr := range answer.Answer {
					got += strings.ReplaceAll(strings.TrimPrefix(rr.String(), rr.Header().String()), `" "`, "")
				}
				if got != want {
					return fmt.Errorf("%s, %s: %v", r.program, question, answer)
				}
				return nil
			})
		}
	}
}
