package sites

import (
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

func waitForCertificate(t *testing.T, ca *harness.CertAuthority, addr, name string) {
	t.Helper()
	harness.Eventually(t, harness.WaitTimeout, func() error { _, err := ca.CertSerial(addr, name); return err })
}

// TestOrderedCertificate: a service with --cert acme gets a certificate, plain HTTP is redirected to
// HTTPS, and the private key is in no log, database, backup or API answer in clear text.
func TestOrderedCertificate(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := newHTTPPOP(t, "EDGEPROXY_LOG_LEVEL=trace")
	ca := p.startAuthority(t)
	p.start(t)
	waitForCertificate(t, ca, p.tlsAddr, "www.example.com")
	if _, out, _ := p.Run(t, "service", "list", "--api", p.API); !strings.Contains(out, "cert=acme") || !strings.Contains(out, "203") && !strings.Contains(out, "202") {
		t.Errorf("service list: %s", out)
	}
	redirect := fmt.Sprintf("301 Moved Permanently https://www.example.com:%d/a?b=c ", netip.MustParseAddrPort(p.tlsAddr).Port())
	harness.NewVisitor(t, p.httpAddr, false).Expect(t, "http://www.example.com/a?b=c", "", redirect)

	p.MustRun(t, "backup", p.Dir+"/backup.db")
	texts := map[string]string{"log": p.Log.String()}
	for _, file := range []string{"routing.db", "routing.db-wal", "backup.db"} {
		body, err := os.ReadFile(p.Dir + "/" + file)
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			t.Fatal(err)
		}
		texts[file] = string(body)
	}
	for _, path := range []string{"/metrics", "/api/v1/status", "/api/v1/services", "/api/v1/query?sql=SELECT+*+FROM+certs", "/api/v1/query?sql=SELECT+*+FROM+cert_keys"} {
		texts[path] = p.MustRequest(t, "GET", path, "").Body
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
	return slices.ContainsFunc(forms, func(form string) bool { return strings.Contains(text, form) })
}

func TestHoldsPrivateKey(t *testing.T) {
	key := harness.NewCA(t).IssueForIP(t, "127.0.0.1").PrivateKey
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
