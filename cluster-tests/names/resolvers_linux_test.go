package names

import (
	"errors"
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/miekg/dns"
)

// unboundConfig is for a resolver that tells the POPs the client's network.
const unboundConfig = `server:
	interface: %[1]s
	port: %[2]s
	username: ""
	chroot: ""
	directory: "%[3]s"
	pidfile: ""
	use-syslog: no
	do-not-query-localhost: no
	module-config: "subnetcache iterator"
	client-subnet-zone: "edge.example.com"
	client-subnet-always-forward: yes
	access-control: 0.0.0.0/0 allow
remote-control:
	control-enable: no
stub-zone:
	name: "edge.example.com"
	stub-addr: %[4]s
`

// TestResolvers: unbound and BIND accept the answers of the public zone. Unbound asks once for all
// clients of a place.
func TestResolvers(t *testing.T) {
	needs.Declare(t, needs.Debian("unbound", "bind9", "bind9-dnsutils")) // with dig installed, all tests of DNS use it
	m := harness.PlanMesh(t, 2, harness.WithDNS, "EDGEPROXY_PUBLIC_ZONE=edge.example.com")
	for i, p := range m.POPs {
		p.SetEnv("EDGEPROXY_PUBLIC_ADDR", fmt.Sprintf("203.0.113.%d", i+1))
	}
	m.Start(t)
	p := m.POPs[0]
	p.SQL(t, harness.InsertSQL(harness.StartBackend(t, "b", "sa").Row().WithApp("web")))
	waitForAnswer(t, "US", "203.0.113.2", p) // DNS names a POP ten seconds after it has become ready
	waitForAnswer(t, "BR", "203.0.113.1", p)
	// By default Unbound asks again if an answer takes 50 ms.
	const patient = "server:\n\tinfra-cache-min-rtt: 10000\n\tunknown-server-time-limit: 10000\n"
	host, port, _ := net.SplitHostPort(p.DNS)
	for _, r := range []struct{ program, config, server string }{
		{"unbound", patient + unboundConfig, host + "@" + port}, {"named", harness.NamedConfig, "type forward; forward only; forwarders { " + host + " port " + port},
	} {
		t.Run(r.program, func(t *testing.T) {
			addr := harness.StartResolver(t, r.program, r.config, r.server)
			resolve := func(name string, kind uint16, subnet string) *dns.Msg {
				t.Helper()
				var answer *dns.Msg
				harness.Eventually(t, harness.WaitTimeout, func() (err error) {
					q := new(dns.Msg).SetQuestion(name+".edge.example.com.", kind)
					if q.SetEdns0(1232, false); subnet != "" {
						q.IsEdns0().Option = []dns.EDNS0{&dns.EDNS0_SUBNET{Code: dns.EDNS0SUBNET, Family: 1, SourceNetmask: 24, Address: net.ParseIP(subnet).To4()}}
					}
					answer, _, err = (&dns.Client{Timeout: 2 * time.Second}).Exchange(q, addr)
					return err
				})
				return answer
			}
			first := resolve("web", dns.TypeA, "")
			if len(first.Answer) != 1 || first.Answer[0].(*dns.A).A.String() != "203.0.113.1" {
				t.Fatalf("%v", first)
			}
			if got := resolve("web", dns.TypeAAAA, ""); got.Rcode != dns.RcodeSuccess || len(got.Answer) > 0 || len(got.Ns) != 1 {
				t.Errorf("no IPv6: %v", got)
			}
			if got := resolve("x.web", dns.TypeA, ""); got.Rcode != dns.RcodeNameError {
				t.Errorf("a name that does not exist: %v", got)
			}
			if got := resolve("WeB", dns.TypeA, ""); got.Rcode != dns.RcodeSuccess || len(got.Answer) != 1 {
				t.Errorf("after the others: %v", got)
			}
			if r.program != "unbound" {
				return
			}
			asked := func() float64 { return p.Metric(t, "edgeproxy_dns_queries_total", `proto="udp"`, `rcode="NOERROR"`) }
			for _, place := range []struct {
				subnets []string
				pop     string
			}{{[]string{"200.160.2.0", "200.160.3.0", "200.160.4.0"}, "203.0.113.1"}, {[]string{"8.8.8.0"}, "203.0.113.2"}} {
				before := asked()
				for _, subnet := range place.subnets {
					if got := resolve("web", dns.TypeA, subnet); len(got.Answer) != 1 || got.Answer[0].(*dns.A).A.String() != place.pop {
						t.Errorf("a client in %s: %v; want %s", subnet, got, place.pop)
					}
				}
				harness.Eventually(t, harness.WaitTimeout, func() error { // the POP counts an answer after it has sent it
					if asked() == before {
						return errors.New("no question is counted")
					}
					return nil
				})
				if n := asked() - before; n != 1 {
					t.Errorf("the resolver asked %v times for clients in %v, want once", n, place.subnets)
				}
			}
		})
	}
}
