package certstore

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

func TestChoice(t *testing.T) {
	dir := t.TempDir()
	exact, wild := makeCert(t, certOptions{}, "www.example.com"), makeCert(t, certOptions{}, "*.Example.com", "example.com")
	both := makeCert(t, certOptions{}, "a.other", "b.other")
	expired, lasting := makeCert(t, certOptions{end: time.Now().Add(-time.Minute)}, "twice.example"), makeCert(t, certOptions{key: rsaKey()}, "twice.example")
	for base, m := range map[string]pemPair{"1": expired, "2": exact, "3": wild, "4": both, "5": lasting} {
		writePair(t, dir, base, m)
	}
	s := openStore(t, dir)
	for name, m := range map[string]pemPair{
		"www.example.com": exact, "WWW.EXAMPLE.com.": exact, "api.example.com": wild, "example.com": wild, "a.b.example.com": {},
		"b.other": both, "c.other": {}, "twice.example": lasting, "com": {}, "*.example.com": wild, "192.0.2.1": {},
	} {
		wantServed(t, s, name, m)
	}

	nameless := clientHello(t, &tls.Config{InsecureSkipVerify: true})
	for _, tt := range []struct {
		service []string
		want    pemPair
	}{
		{nil, expired}, {[]string{"*"}, expired}, // any certificate: the first file's
		{[]string{"www.example.com"}, exact},
		{[]string{"nobody.example", "b.other"}, both},
		{[]string{"*.example.com"}, wild},
		{[]string{"*.other"}, both},
		{[]string{"nobody.example", "*.nobody.example"}, pemPair{}},
	} {
		got, err := s.GetCertificate(nameless, tt.service)
		if err != nil || (got == nil) != (tt.want.cert == nil) {
			t.Errorf("%v: %v, %v", tt.service, got != nil, err)
			continue
		}
		if got != nil {
			if block, _ := pem.Decode(tt.want.cert); string(got.Certificate[0]) != string(block.Bytes) {
				t.Errorf("%v: serial %v", tt.service, got.Leaf.SerialNumber)
			}
		}
	}
	// A client that requests an unknown name gets no certificate, even if the service has one.
	if got, err := s.GetCertificate(clientHello(t, &tls.Config{InsecureSkipVerify: true, ServerName: "nobody.example"}), []string{"www.example.com"}); got != nil || err != nil {
		t.Errorf("%v, %v", got, err)
	}
}

// connAt is a connection with a local address.
type connAt struct {
	net.Conn
	ip string
}

func (c connAt) LocalAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(c.ip)} }

func TestClientWithoutANameGetsTheCertificateOfTheAddress(t *testing.T) {
	at := func(ip string) []net.IP { return []net.IP{net.ParseIP(ip)} }
	dir, named := t.TempDir(), makeCert(t, certOptions{}, "www.example.com")
	expired := makeCert(t, certOptions{ips: at("192.0.2.9"), end: time.Now().Add(-time.Minute)})
	v4, v6 := makeCert(t, certOptions{ips: at("192.0.2.1")}), makeCert(t, certOptions{ips: at("2001:db8::1"), end: time.Now().Add(time.Hour)})
	mixed := makeCert(t, certOptions{ips: at("192.0.2.2"), end: time.Now().AddDate(1, 0, 0)}, "api.example.com")
	for base, m := range map[string]pemPair{"1": named, "2": expired, "3": mixed, "4": v6, "5": v4} {
		writePair(t, dir, base, m)
	}
	s := openStore(t, dir)
	wantServed(t, s, "www.example.com", named)
	wantServed(t, s, "other.example", pemPair{})
	hello := clientHello(t, &tls.Config{InsecureSkipVerify: true})
	for local, want := range map[string]pemPair{"192.0.2.1": v4, "2001:db8::1": v6, "192.0.2.2": mixed, "10.0.0.1": v4, "192.0.2.9": v4} {
		hello.Conn = connAt{ip: local}
		got, _ := s.GetCertificate(hello, []string{"www.example.com", "*"})
		if block, _ := pem.Decode(want.cert); got == nil || string(got.Certificate[0]) != string(block.Bytes) {
			t.Errorf("the client at %s gets the wrong certificate", local)
		}
	}
}

// Each client gets the certificate, RSA or ECDSA, that it supports.
func TestAlgorithms(t *testing.T) {
	dir := t.TempDir()
	rsa, ecdsa := makeCert(t, certOptions{key: rsaKey()}, "a.example"), makeCert(t, certOptions{}, "a.example")
	writePair(t, dir, "1", rsa)
	writePair(t, dir, "2", ecdsa)
	s := openStore(t, dir)
	for _, tt := range []struct {
		suite uint16
		want  string
	}{{tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, "RSA 2048"}, {tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, "ECDSA P-256"}, {0, "ECDSA P-256"}} {
		config := &tls.Config{ServerName: "a.example", InsecureSkipVerify: true}
		if tt.suite != 0 {
			config.CipherSuites, config.MaxVersion = []uint16{tt.suite}, tls.VersionTLS12
		}
		got, err := s.GetCertificate(clientHello(t, config), nil)
		if err != nil || got == nil {
			t.Fatalf("%v, %v", got, err)
		}
		if algorithm := (&certificate{cert: *got}).algorithm(); algorithm != tt.want {
			t.Errorf("suite %x: %s, want %s", tt.suite, algorithm, tt.want)
		}
	}
}

// A client that requests an unknown name gets the alert unrecognized_name.
func TestAlertForUnknownNames(t *testing.T) {
	s := openStore(t, t.TempDir())
	a, b := loopback(t)
	go func() {
		_ = tls.Server(b, &tls.Config{GetCertificate: func(h *tls.ClientHelloInfo) (*tls.Certificate, error) { return s.GetCertificate(h, nil) }}).Handshake()
		b.Close()
	}()
	err := tls.Client(a, &tls.Config{ServerName: "nobody.example"}).Handshake()
	if err == nil || !strings.Contains(err.Error(), "unrecognized name") { // crypto/tls has no type for it
		t.Errorf("%v, want unrecognized_name", err)
	}
}

// While certificates are replaced, broken and repaired, each client gets one that matches its key,
// and at the end the last one.
func TestReplacedUnderHandshakes(t *testing.T) {
	needs.Slow(t)
	dir := t.TempDir()
	writePair(t, dir, "a", makeCert(t, certOptions{}, "a.example"))
	s := openStore(t, dir)
	l, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{GetCertificate: func(h *tls.ClientHelloInfo) (*tls.Certificate, error) { return s.GetCertificate(h, nil) }})
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			conn, err := l.Accept()
			if errors.Is(err, net.ErrClosed) {
				return
			}
			wg.Go(func() { _, _ = io.Copy(io.Discard, conn); conn.Close() })
		}
	})
	ctx, stop := context.WithCancel(t.Context())
	wg.Go(func() { _ = s.Run(ctx) })
	var served atomic.Int64
	var clients sync.WaitGroup
	for range 4 {
		clients.Go(func() {
			for ctx.Err() == nil {
				conn, err := tls.Dial("tcp", l.Addr().String(), &tls.Config{ServerName: "a.example", InsecureSkipVerify: true})
				if err != nil {
					t.Errorf("after %d: %v", served.Load(), err)
					return
				}
				served.Add(1)
				conn.Close()
			}
		})
	}
	var last pemPair
	for i := range 30 {
		last = makeCert(t, certOptions{}, "a.example")
		if i%3 == 1 {
			writeFile(t, filepath.Join(dir, "a.crt"), last.cert[:100*i%len(last.cert)])
			s.Reload()
		}
		writePair(t, dir, "a", last)
		s.Reload()
		wantServed(t, s, "a.example", last)
		_, _, _ = s.Info(), s.Problems(), s.Certificate("a.example")
	}
	before := served.Load()
	for deadline := time.Now().Add(10 * time.Second); served.Load() < before+20 && time.Now().Before(deadline); {
		conn, err := tls.Dial("tcp", l.Addr().String(), &tls.Config{ServerName: "a.example", RootCAs: trustOnly(t, last)})
		if err != nil {
			t.Fatalf("the last one is not served: %v", err)
		}
		conn.Close()
	}
	stop()
	clients.Wait()
	l.Close()
	wg.Wait()
}

func trustOnly(t *testing.T, m pemPair) *x509.CertPool {
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(m.cert) {
		t.Fatal("no certificate")
	}
	return pool
}

func BenchmarkGetCertificate(b *testing.B) {
	dir := b.TempDir()
	key := ecdsaKey()
	for i := range 100 {
		writePair(b, dir, fmt.Sprint(i), makeCert(b, certOptions{key: key}, fmt.Sprintf("n%d.example", i)))
	}
	s := openStore(b, dir)
	h := clientHello(b, &tls.Config{ServerName: "n50.example", InsecureSkipVerify: true})
	b.ReportAllocs()
	for b.Loop() {
		if c, err := s.GetCertificate(h, nil); c == nil || err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkLook measures one scan of 100 certificates that do not change.
func BenchmarkLook(b *testing.B) {
	dir := b.TempDir()
	for i := range 100 {
		writePair(b, dir, fmt.Sprint(i), makeCert(b, certOptions{key: ecdsaKey()}, fmt.Sprintf("n%d.example", i)))
	}
	s := openStore(b, dir)
	s.now = func() time.Time { return time.Now().Add(time.Minute) } // the files are no longer new
	s.Reload()
	b.ReportAllocs()
	for b.Loop() {
		s.Reload()
	}
}
