package certstore

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"
)

// Certificate returns the best certificate for a name, or nil if there is none.
func (s *Store) Certificate(name string) *tls.Certificate {
	x := s.index.Load()
	exact, wildcard := x.byName(normalize(name))
	for _, c := range [...][]*certificate{exact, wildcard} {
		if len(c) > 0 {
			return &c[0].cert
		}
	}
	return nil
}

var serial atomic.Int64

// The keys are generated once, because RSA keys take long.
var (
	rsaKey   = sync.OnceValue(func() crypto.Signer { k, _ := rsa.GenerateKey(rand.Reader, 2048); return k })
	ecdsaKey = sync.OnceValue(func() crypto.Signer { k, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader); return k })
)

// pemPair is a certificate and its key in PEM.
type pemPair struct{ cert, key []byte }

type certOptions struct {
	key        crypto.Signer // a new P-256 key if nil
	start, end time.Time     // an hour ago and in 90 days if zero
	ca         bool
	ips        []net.IP
}

func makeCert(t testing.TB, o certOptions, names ...string) pemPair {
	t.Helper()
	if o.key == nil {
		k, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		if err != nil {
			t.Fatal(err)
		}
		o.key = k
	}
	if o.start.IsZero() {
		o.start = time.Now().Add(-time.Hour)
	}
	if o.end.IsZero() {
		o.end = time.Now().Add(90 * 24 * time.Hour)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(serial.Add(1)), NotBefore: o.start, NotAfter: o.end,
		DNSNames: names, IPAddresses: o.ips, IsCA: o.ca, BasicConstraintsValid: true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, o.key.Public(), o.key)
	if err != nil {
		t.Fatal(err)
	}
	key, err := x509.MarshalPKCS8PrivateKey(o.key)
	if err != nil {
		t.Fatal(err)
	}
	return pemPair{pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})}
}

// writeFile replaces a file, so that it gets a new inode and the change is always detected.
func writeFile(t testing.TB, path string, parts ...[]byte) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	var all []byte
	for _, p := range parts {
		all = append(all, p...)
	}
	if err := os.WriteFile(path+".new", all, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(path+".new", path); err != nil {
		t.Fatal(err)
	}
}

func writePair(t testing.TB, dir, base string, m pemPair) {
	t.Helper()
	writeFile(t, filepath.Join(dir, base+".key"), m.key)
	writeFile(t, filepath.Join(dir, base+".crt"), m.cert)
}

func symlink(t testing.TB, to, path string) {
	t.Helper()
	if err := os.Symlink(to, path+".new"); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(path+".new", path); err != nil {
		t.Fatal(err)
	}
}

func openStore(t testing.TB, dir string) *Store {
	t.Helper()
	s, err := Open(dir, "", zerolog.Nop())
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// wantServed checks that the store returns exactly m for a name, or no certificate if m is empty.
func wantServed(t testing.TB, s *Store, name string, m pemPair) {
	t.Helper()
	got := s.Certificate(name)
	switch {
	case got == nil && m.cert == nil:
	case got == nil:
		t.Errorf("%s: none, problems %v", name, s.Problems())
	case m.cert == nil:
		t.Errorf("%s: serial %v, want none", name, got.Leaf.SerialNumber)
	default:
		block, _ := pem.Decode(m.cert)
		if string(block.Bytes) != string(got.Certificate[0]) {
			t.Errorf("%s: serial %v is not the one expected, problems %v", name, got.Leaf.SerialNumber, s.Problems())
		}
	}
}

// wantProblem checks that there is exactly one problem: of that file, with that text in its
// message.
func wantProblem(t testing.TB, s *Store, file, says string) {
	t.Helper()
	got := s.Problems()
	if len(got) != 1 || got[0].File != file || !strings.Contains(got[0].Message, says) {
		t.Errorf("problems %q, want one of %s about %q", got, file, says)
	}
}

func wantNoProblems(t testing.TB, s *Store) {
	t.Helper()
	if got := s.Problems(); len(got) > 0 {
		t.Errorf("problems %q", got)
	}
}

// clientHello returns the ClientHelloInfo that crypto/tls makes of a client's handshake.
func clientHello(t testing.TB, client *tls.Config) (seen *tls.ClientHelloInfo) {
	t.Helper()
	a, b := loopback(t)
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = tls.Client(a, client).Handshake()
	}()
	_ = tls.Server(b, &tls.Config{GetConfigForClient: func(h *tls.ClientHelloInfo) (*tls.Config, error) {
		seen = h
		return nil, os.ErrClosed
	}}).Handshake()
	b.Close()
	<-done
	return seen
}
