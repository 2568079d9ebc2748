package sites

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/miekg/dns"
)

// TestOrderedCertificatesOfAMesh: one POP orders the certificate for the whole mesh, whichever POP the
// authority contacts. If it dies, another POP continues. A new POP gets the private key, and no TLS
// handshake fails during a renewal.
func TestOrderedCertificatesOfAMesh(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Root, needs.Debian("iproute2", "nftables"))
	m, net := harness.PlanNetMesh(t, 5, "EDGEPROXY_HTTP_ADDR=off", "EDGEPROXY_PUBLIC_ZONE=edge.example.com")
	var addrs []netip.Addr
	for i := range m.POPs {
		addrs = append(addrs, netip.MustParseAddr(net.Addr(i)))
	}
	ca := harness.StartCertAuthority(t, net.HostAddr(), 80, 443, addrs...)
	for i, p := range m.POPs {
		ca.Configure(p)
		p.SetEnv("EDGEPROXY_PUBLIC_ADDR", net.Addr(i))
		p.SetEnv("EDGEPROXY_DNS_ADDR", net.Addr(i)+":53")
	}
	ca.TXT = func(name string) (texts []string) { // as if the operator had set a CNAME record to the POPs' zone
		p := m.POPs[rand.IntN(len(m.POPs))]
		answer, err := p.QueryDNS(harness.Lookup{Name: strings.TrimSuffix(name, ".") + ".edge.example.com", Qtype: "TXT"})
		if err != nil {
			return nil
		}
		for _, rr := range answer.Answer {
			texts = append(texts, strings.Join(rr.(*dns.TXT).Txt, ""))
		}
		return texts
	}
	last := m.POPs[4]
	m.POPs = m.POPs[:4]
	m.Start(t)
	m.POPs[0].SQL(t, harness.InsertSQL(harness.BackendRow("b", "sa", harness.StartBackendOn(t, "b", "sa", net.HostAddr()))))
	const addService = "service add %s --listen :443 --mode tls-terminate --sni %s --cert acme"
	allServe := func(name string, pops ...*harness.POP) (serial string) {
		t.Helper()
		for i, p := range pops {
			within := harness.TimeLimit(t, 2*time.Second)
			if i == 0 {
				within = harness.TimeLimit(t, time.Minute)
			}
			host, _, _ := strings.Cut(p.APIAddr(), ":")
			if err := harness.WaitFor(within, func() (err error) { serial, err = ca.CertSerial(host+":443", name); return err }); err != nil {
				t.Errorf("%s, %s after the first POP: %v", p.Node, within, err)
			}
		}
		return serial
	}

	harness.MustRunAt(t, m.POPs[0], addService, "myapp", "www.example.com")
	first := allServe("www.example.com", m.POPs...)
	if n := ca.Orders.Load(); n != 1 {
		t.Errorf("%d orders, want 1", n)
	}

	last.Start(t)
	m.POPs = append(m.POPs, last)
	allServe("www.example.com", last)

	// Handshakes while the certificate is renewed.
	renewing, renewed := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer renewed()
	for _, p := range m.POPs {
		host, _, _ := strings.Cut(p.APIAddr(), ":")
		clients.Go(func() {
			for harness.WaitUntil(renewing, time.Now().Add(10*time.Millisecond)) {
				if _, err := ca.CertSerial(host+":443", "www.example.com"); err != nil {
					t.Errorf("during a renewal: %v", err)
					return
				}
			}
		})
	}
	// With a start after its end, the order would look unfinished. If the new POP is the responsible
	// one, it would wait for it.
	m.POPs[0].SQL(t, "UPDATE certs SET renew_ms = 1, started_ms = 1, ended_ms = 1")
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if now := allServe("www.example.com", m.POPs...); now == first {
			return fmt.Errorf("still the first certificate")
		}
		return nil
	})
	renewed()
	clients.Wait()

	// The POP that orders is killed during the order, which is for a wildcard and validated by DNS.
	harness.MustRunAt(t, m.POPs[0], addService, "wild", "*.example.org,example.org")
	var orderer *harness.POP
	err := harness.PollFast(func() error { // the order takes only seconds
		out, err := m.POPs[0].Query("SELECT pop FROM certs WHERE names LIKE '%example.org%' AND challenges IS NOT NULL")
		for _, p := range m.POPs {
			if err == nil && strings.TrimSpace(out) == p.Node {
				orderer = p
				return nil
			}
		}
		return fmt.Errorf("nobody orders: %q, %w", out, err)
	})
	if err != nil {
		t.Fatal(err)
	}
	m.POPs = slices.DeleteFunc(slices.Clone(m.POPs), func(p *harness.POP) bool { return p == orderer }) // the authority asks only these
	orderer.Signal(t, syscall.SIGKILL)
	allServe("shop.example.org", m.POPs...)
	allServe("example.org", m.POPs...)
}
