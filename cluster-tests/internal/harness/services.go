package harness

import (
	"bufio"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// EachRelay runs a test with each implementation of the relay in the long tests,
// and else only with the usual one, because package proxy tests the same with
// both.
func EachRelay(t *testing.T, test func(t *testing.T, relay string)) {
	relays := []string{"auto", "goroutine"}[:Rounds(1, 2)]
	for _, relay := range relays {
		t.Run(relay, func(t *testing.T) {
			needs.Declare(t)
			test(t, RelayPath+"="+relay)
		})
	}
}

// ClientsOf returns a POP whose clients connect to addr, such as the address of
// a service. It has nothing else.
func ClientsOf(addr string) *POP { return &POP{Listen: addr} }

// WithApp returns the row with another app.
func (r Row) WithApp(app string) Row {
	r.App = app
	return r
}

// InsertServiceSQL returns the INSERT statement of a service. columns has the values of
// the columns beside app.
func InsertServiceSQL(app string, columns map[string]string) string {
	names, values := []string{"app"}, []string{"'" + app + "'"}
	for _, name := range SortedKeys(columns) {
		names, values = append(names, name), append(values, "'"+columns[name]+"'")
	}
	return fmt.Sprintf("INSERT INTO services (%s) VALUES (%s);", strings.Join(names, ","), strings.Join(values, ","))
}

// WaitForListener waits until connects to an address succeed.
func WaitForListener(t testing.TB, addr string) {
	t.Helper()
	Eventually(t, WaitTimeout, func() error {
		c, err := net.Dial("tcp", addr)
		if err == nil {
			c.Close()
		}
		return err
	})
}

// WaitForNoListener waits until connects to an address fail.
func WaitForNoListener(t testing.TB, addr string) {
	t.Helper()
	Eventually(t, WaitTimeout, func() error {
		c, err := net.Dial("tcp", addr)
		if err == nil {
			c.Close()
			return fmt.Errorf("somebody listens on %s", addr)
		}
		return nil
	})
}

// CA is a CA that signs the certificates of a test.
type CA struct {
	Cert       *x509.Certificate
	key        *ecdsa.PrivateKey
	lastSerial atomic.Int64 // serial number
	Pool       *x509.CertPool
	PEM        []byte
}

func NewCA(t testing.TB) *CA {
	t.Helper()
	a := &CA{Pool: x509.NewCertPool()}
	a.Cert = &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "authority of a test"}, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(90 * 24 * time.Hour)}
	a.lastSerial.Store(1)
	var der []byte
	a.key, der = a.sign(t, a.Cert, a.Cert)
	var err error
	if a.Cert, err = x509.ParseCertificate(der); err != nil {
		t.Fatal(err)
	}
	a.Pool.AddCert(a.Cert)
	a.PEM = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	return a
}

// sign creates a key and its certificate. If a has no key yet, the certificate
// is self-signed.
func (a *CA) sign(t testing.TB, template, parent *x509.Certificate) (*ecdsa.PrivateKey, []byte) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	signer := a.key
	if signer == nil {
		signer = key
	}
	der, err := x509.CreateCertificate(rand.Reader, template, parent, &key.PublicKey, signer)
	if err != nil {
		t.Fatal(err)
	}
	return key, der
}

// IssuedCert is a certificate and its key, also in PEM.
type IssuedCert struct {
	tls.Certificate
	Serial   int64
	Crt, Key []byte
}

func (a *CA) Issue(t testing.TB, names ...string) IssuedCert {
	t.Helper()
	serial := a.lastSerial.Add(1)
	key, der := a.sign(t, &x509.Certificate{SerialNumber: big.NewInt(serial), DNSNames: names, NotBefore: a.Cert.NotBefore, NotAfter: a.Cert.NotAfter}, a.Cert)
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	return IssuedCert{tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, serial,
		pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})}
}

// Install writes the files base.key and base.crt one after the other, in either
// order. Each is replaced at once.
func (c IssuedCert) Install(t testing.TB, base string) {
	t.Helper()
	for name, body := range map[string][]byte{base + ".key": c.Key, base + ".crt": c.Crt} {
		if err := os.WriteFile(name+".new", body, 0o600); err != nil {
			t.Fatal(err)
		}
		Rename(t, name+".new", name)
	}
}

// StartTLSBackend starts a TLS server with a certificate for names. It greets
// with its id, the protocol and the server name that the client sent, and then
// echoes.
func (a *CA) StartTLSBackend(t testing.TB, id string, protocols []string, names ...string) netip.AddrPort {
	t.Helper()
	config := &tls.Config{Certificates: []tls.Certificate{a.Issue(t, names...).Certificate}, NextProtos: protocols}
	return StartHandler(t, func(c *net.TCPConn) {
		s := tls.Server(c, config)
		if s.Handshake() != nil {
			return // a health check
		}
		st := s.ConnectionState()
		fmt.Fprintf(s, "%s %s %s\n", id, st.NegotiatedProtocol, st.ServerName)
		_, _ = io.Copy(s, s)
		s.Close()
	})
}

// TLSConn is a TLS connection to a service.
type TLSConn struct {
	*tls.Conn
	R *bufio.Reader
}

// ClientConfig returns the TLS settings of a client that trusts a. If name is empty,
// the client sends none and verifies no certificate.
func (a *CA) ClientConfig(name string, protocols ...string) *tls.Config {
	return &tls.Config{RootCAs: a.Pool, ServerName: name, InsecureSkipVerify: name == "", NextProtos: protocols}
}

// DialTLS connects to a service and does the TLS handshake. wrap wraps the
// socket; it may be nil.
func DialTLS(addr string, config *tls.Config, wrap func(net.Conn) net.Conn) (*TLSConn, error) {
	c, err := net.DialTimeout("tcp", addr, WaitTimeout)
	if err != nil {
		return nil, err
	}
	if err := c.SetDeadline(time.Now().Add(WaitTimeout)); err != nil {
		return nil, err
	}
	var under net.Conn = c
	if wrap != nil {
		under = wrap(c)
	}
	s := &TLSConn{Conn: tls.Client(under, config)}
	if err := s.Handshake(); err != nil {
		c.Close()
		return nil, err
	}
	s.R = bufio.NewReader(s)
	return s, nil
}

// ReadGreeting connects to a service and returns the first line that it sends.
func ReadGreeting(addr string, config *tls.Config, wrap func(net.Conn) net.Conn) (string, error) {
	s, err := DialTLS(addr, config, wrap)
	if err != nil {
		return "", err
	}
	defer s.Close()
	line, err := s.R.ReadString('\n')
	return strings.TrimSpace(line), err
}

// Echo sends a line and checks that it comes back.
func (s *TLSConn) Echo(line string) error {
	if err := s.SetDeadline(time.Now().Add(WaitTimeout)); err != nil {
		return err
	}
	if _, err := io.WriteString(s, line+"\n"); err != nil {
		return err
	}
	got, err := s.R.ReadString('\n')
	if err == nil && !strings.HasSuffix(got, line+"\n") {
		err = fmt.Errorf("echo %q, want %q", got, line)
	}
	return err
}

// LongConnectTimeout keeps a POP from giving up on a backend because the machine stalls.
const LongConnectTimeout = "EDGEPROXY_CONNECT_TIMEOUT_MS=30000"

// ServeAllApps makes the default listener serve all apps, also those with a listener of their own.
const ServeAllApps = "EDGEPROXY_APP=*"
