package clustertests

import (
	"errors"
	"fmt"
	"net"
	"os/exec"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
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

// namedConfig is for a resolver that does not tell the POPs the client's network.
const namedConfig = `options {
	directory "%[3]s";
	pid-file none;
	listen-on port %[2]s { %[1]s; };
	listen-on-v6 { none; };
	recursion yes;
	allow-query { any; };
	dnssec-validation no;
	qname-minimization strict;
};
controls { };
zone "edge.example.com" { %[4]s; }; };
`

// startResolver runs a resolver that asks these servers for the public zone. servers is in the format
// of the config. It returns the resolver's address.
func startResolver(t *testing.T, program, config, servers string) string {
	t.Helper()
	dir := t.TempDir()
	_, port, _ := net.SplitHostPort(harness.FreeAddress(t))
	harness.Overwrite(t, dir+"/conf", fmt.Appendf(nil, config, "127.0.0.1", port, dir, servers)) // named listens only at addresses that an interface has
	foreground := map[string]string{"unbound": "-d", "named": "-g"}[program]
	harness.StartServer(t, exec.Command(program, "-c", dir+"/conf", foreground))
	return "127.0.0.1:" + port
}

// TestResolvers: unbound and BIND accept the answers of the public zone. Unbound asks once for all
// clients of a place.
func TestResolvers(t *testing.T) {
	harness.SkipUnlessEnabled(t, "servers")
	t.Parallel()
	m := harness.PlanMesh(t, 2, harness.WithDNS, "EDGEPROXY_PUBLIC_ZONE=edge.example.com")
	for i, p := range m.POPs {
		p.SetEnv("EDGEPROXY_PUBLIC_ADDR", fmt.Sprintf("203.0.113.%d", i+1))
	}
	m.Start(t)
	p := m.POPs[0]
	if err := p.Write(harness.InsertSQL(harness.StartBackend(t, "b", "sa").Row().WithApp("web"))); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, 2*harness.ConvergeTimeout, func() error { // DNS names a POP ten seconds after it has become ready
		answer, err := p.QueryDNS(harness.Lookup{Name: "web.edge.example.com", Qtype: "A", Subnet: "8.8.8.0/24"})
		if err == nil && (len(answer.Answer) != 1 || answer.Answer[0].(*dns.A).A.String() != "203.0.113.2") {
			err = fmt.Errorf("%v", answer)
		}
		return err
	})
	host, port, _ := net.SplitHostPort(p.DNS)
	for _, r := range []struct{ program, config, server string }{
		{"unbound", unboundConfig, host + "@" + port}, {"named", namedConfig, "type forward; forward only; forwarders { " + host + " port " + port},
	} {
		t.Run(r.program, func(t *testing.T) {
			addr := startResolver(t, r.program, r.config, r.server)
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
