//go:build slow

package machines

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/miekg/dns"
)

// TestHTTPSFromNothing goes from two fresh machines to a page that clients get by
// HTTPS from the nearer one. BIND serves the parent zone and is the only resolver.
func TestHTTPSFromNothing(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Systemd, needs.Debian("bind9"))
	eu, us, gateway := startMachines(t)
	commands := 0
	as := func(m *machine, command string) string {
		commands++
		return m.run(command)
	}
	as(eu, "dpkg -i /mnt/edgeproxy_2.0.0_amd64.deb")
	as(us, "dpkg -i /mnt/edgeproxy_2.0.0_amd64.deb")
	join := regexp.MustCompile(`edgeproxy join .*`).FindString(as(eu, "edgeproxy init --region eu --public-zone edge.example.com"))
	as(us, join+" --region us")
	as(eu, "edgeproxy backend add web-eu --app web --region eu --addr "+eu.addr+":3000")
	as(us, "edgeproxy backend add web-us --app web --region us --addr "+us.addr+":3000")
	records := regexp.MustCompile(`(?m)^\S+ +3600 +IN .*$`).FindAllString(as(eu, "edgeproxy dns delegation --servers eu1,us1"), -1)
	if len(records) != 4 {
		t.Fatalf("records for the parent: %q", records)
	}

	zone := t.TempDir() + "/example.com"
	harness.Overwrite(t, zone, []byte("$TTL 60\n@ SOA ns hostmaster 1 60 60 60 60\n@ NS ns\nns A 127.0.0.1\nwww CNAME web.edge\n"+strings.Join(records, "\n")+"\n"))
	resolver := harness.StartResolver(t, "named", strings.Replace(harness.NamedConfig, "edge.example.com", "example.com", 1), `type primary; file "`+zone+`"; allow-transfer { none`)
	ca := &harness.CertAuthority{}
	ca.Start(t, gateway, 80, 443, resolver)
	body, err := os.ReadFile(ca.CAFile)
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range []*machine{eu, us} { // for this CA; Let's Encrypt needs no settings
		m.run(fmt.Sprintf("printf 'acme_directory: %s\\nacme_ca: /etc/edgeproxy/ca.pem\\n' >>/etc/edgeproxy/edgeproxy.yaml; echo '%s' >/etc/edgeproxy/ca.pem; systemctl restart edgeproxy", ca.Directory, body))
		m.waitFor("edgeproxy healthcheck")
	}

	as(eu, "edgeproxy service add web --http --host www.example.com --cert acme")
	if commands > 10 {
		t.Errorf("it took %d commands, want 10 at most", commands)
	}
	for _, place := range []struct {
		subnet string
		near   *machine
		page   string
	}{{"193.99.144.0/24", eu, "web-eu1"}, {"8.8.8.0/24", us, "web-us1"}} {
		harness.Eventually(t, harness.WaitTimeout, func() error {
			pop := &harness.POP{}
			pop.DNS = eu.addr + ":53"
			answer, err := pop.QueryDNS(harness.Lookup{Name: "web.edge.example.com", Qtype: "A", Subnet: place.subnet})
			if err != nil {
				return err
			}
			if len(answer.Answer) != 1 || answer.Answer[0].(*dns.A).A.String() != place.near.addr {
				return fmt.Errorf("clients of %s are sent to %v, want %s", place.subnet, answer.Answer, place.near.addr)
			}
			got, err := fetchPage(ca, place.near.addr)
			if err != nil || !strings.Contains(got, place.page) {
				return fmt.Errorf("a client in %s got %.200q, %v", place.subnet, got, err)
			}
			return nil
		})
	}
}

// fetchPage returns the body of https://www.example.com/ from the POP at this address.
func fetchPage(a *harness.CertAuthority, pop string) (string, error) {
	client := &http.Client{Transport: &http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: a.Roots},
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, network, pop+":443")
		},
	}}
	defer client.CloseIdleConnections()
	answer, err := client.Get("https://www.example.com/")
	if err != nil {
		return "", err
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	return string(body), err
}
