package main

import (
	"encoding/base64"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/testkit"
)

func TestOnlyTheCertificateOfAFileIsSent(t *testing.T) {
	ca := testkit.NewAuthority(t, "Devices", nil)
	cert, key := testkit.CertPEM(ca)
	file := filepath.Join(t.TempDir(), "our ca, new.crt")
	for name, text := range map[string]string{
		"with its key":    key + cert + key,
		"DER":             string(ca.Leaf.Raw),
		"BOM and CRLF":    "\ufeff" + strings.ReplaceAll(cert, "\n", " \r\n"),
		"UTF-16":          "\xff\xfe" + strings.Join(strings.Split(cert, ""), "\x00") + "\x00",
		"from a web page": strings.ReplaceAll(cert, "\n", "\u200b\n\u00a0 "),
	} {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		values := []string{file}
		if err := readAuthorities(values); err != nil || values[0] != base64.StdEncoding.EncodeToString(ca.Leaf.Raw) {
			t.Errorf("%s: got %q, %v", name, values, err)
		}
	}
}

func TestOnlyClientCARejectsALargeFile(t *testing.T) {
	cert, _ := testkit.CertPEM(testkit.NewAuthority(t, "Devices", nil))
	file := filepath.Join(t.TempDir(), "ca.pem")
	for size, want := range map[int]bool{maxTrustFile: false, maxTrustFile + 1: true} {
		if err := os.WriteFile(file, []byte(cert+strings.Repeat("#", size-len(cert))), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := readAuthorities([]string{file}); (err != nil) != want {
			t.Errorf("--client-ca with %d bytes: %v", size, err)
		}
		if _, err := readCertificates(file); err != nil {
			t.Errorf("--trust with %d bytes: %v", size, err)
		}
	}
}

func TestCertificateWithTypographicDashesIsNotSkipped(t *testing.T) {
	cert, _ := testkit.CertPEM(testkit.NewAuthority(t, "Devices", nil))
	file := filepath.Join(t.TempDir(), "ca.crt")
	if err := os.WriteFile(file, []byte("# “Devices”\n"+cert+strings.ReplaceAll(cert, "-----", "—–")), 0o600); err != nil {
		t.Fatal(err)
	}
	_, trustErr := readCertificates(file)
	for _, err := range []error{trustErr, readAuthorities([]string{file})} {
		if err == nil || !strings.Contains(err.Error(), "U+2014") {
			t.Errorf("got %v, want an error that names the dash", err)
		}
	}
}
