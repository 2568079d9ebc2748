package clustertests

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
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

	"github.com/letsencrypt/pebble/v2/ca"
	"github.com/letsencrypt/pebble/v2/db"
	"github.com/letsencrypt/pebble/v2/va"
	"github.com/letsencrypt/pebble/v2/wfe"
	"github.com/miekg/dns"
)

// certAuthority is Pebble, Let's Encrypt's test server. Its own resolver answers each query for an
// address with the next POP in turn.
type certAuthority struct {
	directory  string
	caFile     string // path of a PEM file: the CA that signed the server's own certificate
	roots      *x509.CertPool
	orders     atomic.Int64 // that a POP has asked to finalize
	pops       []netip.Addr
	dnsQueries atomic.Int64 // DNS queries for an address
	txt        func(name string) []string
}

func startCertAuthority(t *testing.T, host string, httpPort, tlsPort int, pops ...netip.Addr) *certAuthority {
	t.Helper()
	a := &certAuthority{pops: pops}
	a.start(t, host, httpPort, tlsPort, a.startDNS(t))
	return a
}

// start runs the authority until the test ends. To validate a name, it connects to these ports of the
// addresses that resolver returns.
func (a *certAuthority) start(t *testing.T, host string, httpPort, tlsPort int, resolver string) {
	t.Helper()
	if err := os.Setenv("PEBBLE_VA_NOSLEEP", "1"); err != nil { // the same for all tests
		t.Fatal(err)
	}
	a.roots, a.caFile = x509.NewCertPool(), t.TempDir()+"/ca.pem"
	quiet, store := log.New(io.Discard, "", 0), db.NewMemoryStore()
	signer := ca.New(quiet, store, "", "ecdsa", 0, 1, map[string]ca.Profile{"default": {}})
	a.roots.AddCert(signer.GetRootCert(0).Cert)
	front := wfe.New(quiet, store, va.New(quiet, httpPort, tlsPort, true, resolver, store), signer, nil, true, false, 0, 0)
	handler := front.Handler()
	own := newTestCA(t)
	pair := own.issueForIP(t, host)
	var finalized sync.Map // by path: Pebble refuses 5 % of the nonces on purpose, and the POP then repeats its request
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/finalize-order/") {
			if _, repeated := finalized.LoadOrStore(r.URL.Path, true); !repeated {
				a.orders.Add(1)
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
	overwrite(t, a.caFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: own.cert.Raw}))
	a.directory = server.URL + wfe.DirectoryPath
}

// issueForIP makes a certificate for an IP address.
func (a *testCA) issueForIP(t testing.TB, host string) tls.Certificate {
	t.Helper()
	key, der := a.sign(t, &x509.Certificate{SerialNumber: big.NewInt(a.lastSerial.Add(1)), IPAddresses: []net.IP{net.ParseIP(host)}, NotBefore: a.cert.NotBefore, NotAfter: a.cert.NotAfter}, a.cert)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
}

// startDNS runs the DNS server that the authority asks. It returns the server's address.
func (a *certAuthority) startDNS(t *testing.T) string {
	t.Helper()
	ln := listen(t)
	server := &dns.Server{Listener: ln, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
		m := new(dns.Msg).SetReply(q)
		name := q.Question[0].Name
		switch q.Question[0].Qtype {
		case dns.TypeA:
			addr := a.pops[int(a.dnsQueries.Add(1))%len(a.pops)]
			m.Answer = []dns.RR{&dns.A{Hdr: dns.RR_Header{Name: name, Rrtype: dns.TypeA, Class: dns.ClassINET}, A: addr.AsSlice()}}
		case dns.TypeTXT:
			if a.txt != nil {
				for _, text := range a.txt(name) {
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

// configure makes a POP order its certificates from the authority.
func (a *certAuthority) configure(p *pop) {
	p.setEnv("EDGEPROXY_ACME_DIRECTORY", a.directory)
	p.setEnv("EDGEPROXY_ACME_CA", a.caFile)
}

// certSerial returns the serial number of the certificate that addr has for name, or an error if the
// authority has not issued it.
func (a *certAuthority) certSerial(addr, name string) (serial string, err error) {
	c, err := tls.DialWithDialer(&net.Dialer{Timeout: 5 * time.Second}, "tcp", addr, &tls.Config{RootCAs: a.roots, ServerName: name})
	if err != nil {
		return "", err
	}
	defer c.Close()
	return c.ConnectionState().PeerCertificates[0].SerialNumber.String(), nil
}

// TestOrderedCertificate: a service with --cert acme gets a certificate, plain HTTP is redirected to
// HTTPS, and the private key is in no log, database, backup or API answer in clear text.
func TestOrderedCertificate(t *testing.T) {
	t.Parallel()
	httpAddr, addr := netip.MustParseAddrPort(freeAddress(t)), freeAddress(t)
	ca := startCertAuthority(t, "127.0.0.1", int(httpAddr.Port()), 1, httpAddr.Addr())
	p := startPOP(t, startBackends(t, "sa"), "EDGEPROXY_HTTP_ADDR="+httpAddr.String(), "EDGEPROXY_ACME_DIRECTORY="+ca.directory, "EDGEPROXY_ACME_CA="+ca.caFile, "EDGEPROXY_LOG_LEVEL=trace")
	if err := p.runCommand("service", "add", "myapp", "--listen", addr, "--mode", "tls-terminate", "--sni", "www.example.com", "--cert", "acme"); err != nil {
		t.Fatal(err)
	}
	eventually(t, waitTimeout, func() error { _, err := ca.certSerial(addr, "www.example.com"); return err })
	if _, out, _ := p.run(t, "service", "list", "--api", p.API); !strings.Contains(out, "cert=acme") || !strings.Contains(out, "203") && !strings.Contains(out, "202") {
		t.Errorf("service list: %s", out)
	}
	client := &http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	req, err := http.NewRequest("GET", "http://"+httpAddr.String()+"/a?b=c", nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Host = "www.example.com"
	answer, err := client.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	answer.Body.Close()
	if to := answer.Header.Get("Location"); answer.StatusCode != http.StatusMovedPermanently || to != "https://www.example.com/a?b=c" {
		t.Errorf("%s leads to %q", answer.Status, to)
	}

	p.run(t, "backup", p.dir+"/backup.db")
	texts := map[string]string{"log": p.log.String()}
	for _, file := range []string{"routing.db", "routing.db-wal", "backup.db"} {
		body, err := os.ReadFile(p.dir + "/" + file)
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			t.Fatal(err)
		}
		texts[file] = string(body)
	}
	for _, path := range []string{"/metrics", "/api/v1/status", "/api/v1/services", "/api/v1/query?sql=SELECT+*+FROM+certs", "/api/v1/query?sql=SELECT+*+FROM+cert_keys"} {
		texts[path] = p.mustRequest(t, "GET", path, "").body
	}
	for where, text := range texts {
		if holdsPrivateKey(text) {
			t.Errorf("%s has a private key", where)
		}
	}
	if !strings.Contains(texts["/api/v1/query?sql=SELECT+*+FROM+cert_keys"], "YWdlLWVuY3J5cHRpb24") {
		t.Error("the sealed key is not there either")
	}
}

// holdsPrivateKey reports whether text contains an ECDSA key of 32 bytes in DER, hex, base64 or PEM.
func holdsPrivateKey(text string) bool {
	start := []byte{0x30, 0x6b, 0x02, 0x01, 0x01, 0x04, 0x20} // an ECPrivateKey of RFC 5915, with 32 bytes
	forms := []string{string(start), hex.EncodeToString(start), "PRIVATE KEY"}
	for skip := range 3 { // the key can begin at any of the three bytes that base64 encodes together
		whole := base64.StdEncoding.EncodeToString(append(make([]byte, skip), start...))
		forms = append(forms, whole[(skip*8+5)/6:(skip+len(start))*8/6])
	}
	for _, form := range forms {
		if strings.Contains(text, form) {
			return true
		}
	}
	return false
}

func TestHoldsPrivateKey(t *testing.T) {
	key := newTestCA(t).issueForIP(t, "127.0.0.1").PrivateKey
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	for i := range 3 {
		padded := append(make([]byte, i), der...)
		for _, text := range []string{string(padded), hex.EncodeToString(padded), base64.StdEncoding.EncodeToString(padded)} {
			if !holdsPrivateKey(text) {
				t.Errorf("not found in %.40q", text)
			}
		}
	}
	if holdsPrivateKey(fmt.Sprint(make([]byte, 500), "harmless")) {
		t.Error("found where none is")
	}
}
