package harness

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"log"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit"
	"github.com/letsencrypt/pebble/v2/ca"
	"github.com/letsencrypt/pebble/v2/db"
	"github.com/letsencrypt/pebble/v2/va"
	"github.com/letsencrypt/pebble/v2/wfe"
	"github.com/miekg/dns"
)

// CertAuthority is Pebble, Let's Encrypt's test server. Its own resolver answers each query for an
// address with the next POP in turn.
type CertAuthority struct {
	Lifetime   time.Duration // of the certificates that it issues, read by Start; 0: 90 days
	Directory  string
	CAFile     string            // path of a PEM file: the CA that signed the server's own certificate
	Root       *x509.Certificate // of the certificates that it issues
	Roots      *x509.CertPool    // has only Root
	Orders     atomic.Int64      // that a POP has asked to finalize
	pops       []netip.Addr
	dnsQueries atomic.Int64 // DNS queries for an address
	TXT        func(name string) []string
	A          func(name string) []netip.Addr // the addresses of a name; nil: those of the POPs
}

func StartCertAuthority(t *testing.T, host string, httpPort, tlsPort int, pops ...netip.Addr) *CertAuthority {
	t.Helper()
	a := &CertAuthority{}
	a.StartFor(t, host, httpPort, tlsPort, pops...)
	return a
}

// StartFor is Start with a resolver that answers each name with the addresses of POPs.
func (a *CertAuthority) StartFor(t *testing.T, host string, httpPort, tlsPort int, pops ...netip.Addr) {
	t.Helper()
	a.pops = pops
	a.Start(t, host, httpPort, tlsPort, a.startDNS(t))
}

// Start runs the authority until the test ends. To validate a name, it connects to these ports of the
// addresses that resolver returns.
func (a *CertAuthority) Start(t *testing.T, host string, httpPort, tlsPort int, resolver string) {
	t.Helper()
	if err := os.Setenv("PEBBLE_VA_NOSLEEP", "1"); err != nil { // the same for all tests
		t.Fatal(err)
	}
	a.Roots, a.CAFile = x509.NewCertPool(), t.TempDir()+"/ca.pem"
	quiet, store := log.New(io.Discard, "", 0), db.NewMemoryStore()
	signer := ca.New(quiet, store, "", "ecdsa", 0, 1, map[string]ca.Profile{"default": {ValidityPeriod: uint64(a.Lifetime.Seconds())}})
	a.Root = signer.GetRootCert(0).Cert
	a.Roots.AddCert(a.Root)
	front := wfe.New(quiet, store, va.New(quiet, httpPort, tlsPort, true, resolver, store), signer, nil, true, false, 0, 0)
	handler := testkit.SerialHandler(front.Handler())
	own := NewCA(t)
	pair := own.IssueForIP(t, host)
	var finalized sync.Map // by path: Pebble refuses 5 % of the nonces on purpose, and the POP then repeats its request
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/finalize-order/") {
			if _, repeated := finalized.LoadOrStore(r.URL.Path, true); !repeated {
				a.Orders.Add(1)
			}
		}
		handler.ServeHTTP(w, r)
	}))
	server.Listener.Close()
	ln, err := net.Listen("tcp", host+":0")
	if err != nil {
		t.Fatal(err)
	}
	server.Listener, server.TLS = ln, &tls.Config{Certificates: []tls.Certificate{pair}}
	server.StartTLS()
	t.Cleanup(server.Close)
	Overwrite(t, a.CAFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: own.Cert.Raw}))
	a.Directory = server.URL + wfe.DirectoryPath
}

// IssueForIP makes a certificate for an IP address.
func (a *CA) IssueForIP(t testing.TB, host string) tls.Certificate {
	t.Helper()
	key, der := a.sign(t, &x509.Certificate{SerialNumber: big.NewInt(a.lastSerial.Add(1)), IPAddresses: []net.IP{net.ParseIP(host)}, NotBefore: a.Cert.NotBefore, NotAfter: a.Cert.NotAfter}, a.Cert)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
}

// startDNS runs the DNS server that the authority asks. It returns the server's address.
func (a *CertAuthority) startDNS(t *testing.T) string {
	t.Helper()
	ln := Listen(t)
	server := &dns.Server{Listener: ln, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
		m := new(dns.Msg).SetReply(q)
		name := q.Question[0].Name
		switch q.Question[0].Qtype {
		case dns.TypeA:
			addrs := a.pops
			if a.A != nil {
				addrs = a.A(name)
			}
			if len(addrs) == 0 {
				break
			}
			addr := addrs[int(a.dnsQueries.Add(1))%len(addrs)]
			m.Answer = []dns.RR{&dns.A{Hdr: dns.RR_Header{Name: name, Rrtype: dns.TypeA, Class: dns.ClassINET}, A: addr.AsSlice()}}
		case dns.TypeTXT:
			if a.TXT != nil {
				for _, text := range a.TXT(name) {
					m.Answer = append(m.Answer, &dns.TXT{Hdr: dns.RR_Header{Name: name, Rrtype: dns.TypeTXT, Class: dns.ClassINET}, Txt: []string{text}})
				}
			}
		}
		_ = w.WriteMsg(m) // if it fails, the authority asks again
	})}
	var all sync.WaitGroup
	all.Go(func() { _ = server.ActivateAndServe() }) // until the end of the test
	t.Cleanup(func() {
		if err := server.ShutdownContext(context.Background()); err != nil {
			t.Error(err)
		}
		all.Wait()
	})
	return ln.Addr().String()
}

// Configure makes a POP order its certificates from the authority.
func (a *CertAuthority) Configure(p *POP) {
	p.SetEnv("EDGEPROXY_ACME_DIRECTORY", a.Directory)
	p.SetEnv("EDGEPROXY_ACME_CA", a.CAFile)
}

// CertSerial returns the serial number of the certificate that addr has for name, or an error if the
// authority has not issued it.
func (a *CertAuthority) CertSerial(addr, name string) (serial string, err error) {
	c, err := tls.DialWithDialer(&net.Dialer{Timeout: 5 * time.Second}, "tcp", addr, &tls.Config{RootCAs: a.Roots, ServerName: name})
	if err != nil {
		return "", err
	}
	defer c.Close()
	return c.ConnectionState().PeerCertificates[0].SerialNumber.String(), nil
}
