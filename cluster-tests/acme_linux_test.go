package clustertests

import (
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// TestOrderedCertificate: a service with --cert acme gets a certificate, plain HTTP is redirected to
// HTTPS, and the private key is in no log, database, backup or API answer in clear text.
func TestOrderedCertificate(t *testing.T) {
	t.Parallel()
	httpAddr, addr := netip.MustParseAddrPort(harness.FreeAddress(t)), harness.FreeAddress(t)
	ca := harness.StartCertAuthority(t, "127.0.0.1", int(httpAddr.Port()), 1, httpAddr.Addr())
	p := harness.StartPOP(t, harness.StartBackends(t, "sa"), "EDGEPROXY_HTTP_ADDR="+httpAddr.String(), "EDGEPROXY_ACME_DIRECTORY="+ca.Directory, "EDGEPROXY_ACME_CA="+ca.CAFile, "EDGEPROXY_LOG_LEVEL=trace")
	if err := p.RunCommand("service", "add", "myapp", "--listen", addr, "--mode", "tls-terminate", "--sni", "www.example.com", "--cert", "acme"); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, harness.WaitTimeout, func() error { _, err := ca.CertSerial(addr, "www.example.com"); return err })
	if _, out, _ := p.Run(t, "service", "list", "--api", p.API); !strings.Contains(out, "cert=acme") || !strings.Contains(out, "203") && !strings.Contains(out, "202") {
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
	if to := answer.Header.Get("Location"); answer.StatusCode != http.StatusMovedPermanently || to != "https://www.example.com"+addr[strings.LastIndex(addr, ":"):]+"/a?b=c" {
		t.Errorf("%s leads to %q", answer.Status, to)
	}

	p.Run(t, "backup", p.Dir+"/backup.db")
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
	for _, form := range forms {
		if strings.Contains(text, form) {
			return true
		}
	}
	return false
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
