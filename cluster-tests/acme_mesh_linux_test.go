package clustertests

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/miekg/dns"
)

// TestOrderedCertificatesOfAMesh: one POP orders the certificate for the whole mesh, whichever POP the
// authority contacts. If it dies, another POP continues. A new POP gets the private key, and no TLS
// handshake fails during a renewal.
func TestOrderedCertificatesOfAMesh(t *testing.T) {
	skipUnlessEnabled(t, "netns")
	t.Parallel()
	m, net := planNetMesh(t, 5, "EDGEPROXY_HTTP_ADDR=off", "EDGEPROXY_PUBLIC_ZONE=edge.example.com")
	var addrs []netip.Addr
	for i := range m.pops {
		addrs = append(addrs, netip.MustParseAddr(net.addr(i)))
	}
	ca := startCertAuthority(t, net.hostAddr(), 80, 443, addrs...)
	for i, p := range m.pops {
		ca.configure(p)
		p.setEnv("EDGEPROXY_PUBLIC_ADDR", net.addr(i))
		p.setEnv("EDGEPROXY_DNS_ADDR", net.addr(i)+":53")
	}
	ca.txt = func(name string) (texts []string) { // as if the operator had set a CNAME record to the POPs' zone
		p := m.pops[rand.IntN(len(m.pops))]
		answer, err := p.queryDNS(lookup{name: strings.TrimSuffix(name, ".") + ".edge.example.com", qtype: "TXT"})
		if err != nil {
			return nil
		}
		for _, rr := range answer.Answer {
			texts = append(texts, strings.Join(rr.(*dns.TXT).Txt, ""))
		}
		return texts
	}
	last := m.pops[4]
	m.pops = m.pops[:4]
	m.start(t)
	if err := m.pops[0].write(insertSQL(backendRow("b", "sa", startBackendOn(t, "b", "sa", net.hostAddr())))); err != nil {
		t.Fatal(err)
	}
	add := func(app, names string) {
		t.Helper()
		if err := m.pops[0].runCommand("service", "add", app, "--listen", ":443", "--mode", "tls-terminate", "--sni", names, "--cert", "acme"); err != nil {
			t.Fatal(err)
		}
	}
	allServe := func(name string, pops ...*pop) (serial string) {
		t.Helper()
		for i, p := range pops {
			within := 2 * time.Second
			if i == 0 {
				within = time.Minute
			}
			host, _, _ := strings.Cut(p.apiAddr(), ":")
			if err := waitFor(within, func() (err error) { serial, err = ca.certSerial(host+":443", name); return err }); err != nil {
				t.Errorf("%s, %s after the first POP: %v", p.Node, within, err)
			}
		}
		return serial
	}

	add("myapp", "www.example.com")
	first := allServe("www.example.com", m.pops...)
	if n := ca.orders.Load(); n != 1 {
		t.Errorf("%d orders, want 1", n)
	}

	last.start(t)
	m.pops = append(m.pops, last)
	allServe("www.example.com", last)

	// Handshakes while the certificate is renewed.
	var over atomic.Bool
	var clients sync.WaitGroup
	for _, p := range m.pops {
		host, _, _ := strings.Cut(p.apiAddr(), ":")
		clients.Go(func() {
			for !over.Load() {
				if _, err := ca.certSerial(host+":443", "www.example.com"); err != nil {
					t.Errorf("during a renewal: %v", err)
					return
				}
			}
		})
	}
	// With a start after its end, the order would look unfinished. If the new POP is the responsible
	// one, it would wait for it.
	if err := m.pops[0].write("UPDATE certs SET renew_ms = 1, started_ms = 1, ended_ms = 1"); err != nil {
		t.Fatal(err)
	}
	eventually(t, waitTimeout, func() error {
		if now := allServe("www.example.com", m.pops...); now == first {
			return fmt.Errorf("still the first certificate")
		}
		return nil
	})
	over.Store(true)
	clients.Wait()

	// The POP that orders is killed during the order, which is for a wildcard and validated by DNS.
	add("wild", "*.example.org,example.org")
	var orderer *pop
	eventually(t, waitTimeout, func() error {
		out, err := m.pops[0].query("SELECT pop FROM certs WHERE names LIKE '%example.org%' AND challenges IS NOT NULL")
		for _, p := range m.pops {
			if err == nil && strings.TrimSpace(out) == p.Node {
				orderer = p
				return nil
			}
		}
		return fmt.Errorf("nobody orders: %q, %w", out, err)
	})
	orderer.signal(t, syscall.SIGKILL)
	var alive []*pop
	for _, p := range m.pops {
		if p != orderer {
			alive = append(alive, p)
		}
	}
	m.pops = alive
	allServe("shop.example.org", alive...)
	allServe("example.org", alive...)
}
