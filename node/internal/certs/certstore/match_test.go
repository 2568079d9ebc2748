package certstore

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"encoding/pem"
	"math/big"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"
)

// issued is a certificate of a.example with its key and its authorities, in PEM.
type issued struct{ root, ca, leaf, key string }

func issue(t *testing.T) issued {
	t.Helper()
	var texts []string
	var parent *x509.Certificate
	var parentKey *ecdsa.PrivateKey
	for _, name := range []string{"root", "ca", "leaf"} {
		key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		c := &x509.Certificate{SerialNumber: big.NewInt(serial.Add(1)), Subject: pkix.Name{CommonName: name}, NotAfter: time.Now().Add(1000 * time.Hour), IsCA: true, BasicConstraintsValid: true}
		switch name {
		case "root":
			parent, parentKey = c, key
		case "leaf":
			c.IsCA, c.DNSNames = false, []string{"a.example"}
		}
		der, err := x509.CreateCertificate(rand.Reader, c, parent, key.Public(), parentKey)
		if err != nil {
			t.Fatal(err)
		}
		parent, _ = x509.ParseCertificate(der)
		parentKey, texts = key, append(texts, inPEM("CERTIFICATE", der))
	}
	der, _ := x509.MarshalECPrivateKey(parentKey)
	return issued{texts[0], texts[1], texts[2], inPEM("EC PRIVATE KEY", der)}
}

func inPEM(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

func inDER(text string) string {
	block, _ := pem.Decode([]byte(text))
	return string(block.Bytes)
}

func openFiles(t *testing.T, files map[string]string) (s *Store, dir string) {
	t.Helper()
	dir = t.TempDir()
	for name, text := range files {
		writeFile(t, filepath.Join(dir, name), []byte(text))
	}
	return openStore(t, dir), dir
}

// wantChain checks that the store serves a.example with its intermediate certificate, from this file only.
func wantChain(t *testing.T, s *Store, c issued, file string) {
	t.Helper()
	if info := s.Info(); len(info) != 1 || info[0].File != file {
		t.Fatalf("in use: %v, want %s; problems %q", info, file, s.Problems())
	}
	if got := s.Certificate("a.example").Certificate; len(got) < 2 || !slices.EqualFunc(got[:2], [][]byte{[]byte(inDER(c.leaf)), []byte(inDER(c.ca))}, bytes.Equal) {
		t.Errorf("the chain of %d does not begin with the leaf and its issuer", len(got))
	}
}

func TestFilesAsToolsAndPeopleSaveThem(t *testing.T) {
	c, other := issue(t), issue(t)
	full := c.leaf + c.ca
	type files = map[string]string
	for name, test := range map[string]struct {
		used  string
		files files
	}{
		"acme.sh": {"a.example_ecc/fullchain.cer", files{"a.example_ecc/a.example.cer": c.leaf, "a.example_ecc/a.example.key": c.key, "a.example_ecc/fullchain.cer": full,
			"a.example_ecc/ca.cer": c.ca, "a.example_ecc/a.example.csr": "x", "a.example_ecc/a.example.pfx": "x", "account.conf": "x", "ca/authority/account.key": other.key}},
		"HAProxy":                {"a.pem", files{"a.pem": full, "a.pem.key": c.key, "a.pem.ocsp": "x", "dhparams.pem": inPEM("DH PARAMETERS", []byte("x"))}},
		"HAProxy bundle":         {"a.pem.ecdsa", files{"a.pem.ecdsa": inPEM("EC PARAMETERS", []byte("x")) + c.key + full}},
		"cert.pem and key.pem":   {"cert.pem", files{"cert.pem": full, "key.pem": c.key}},
		"the chain in a file":    {"certificate.crt", files{"certificate.crt": c.leaf, "another.crt": other.ca, "ca_bundle.crt": c.ca + c.root, "private.key": c.key}},
		"with and without chain": {"z/a.pem", files{"a.crt": c.leaf, "a.key": c.key, "z/a.pem": full + c.key}},
		"a copy without its key": {"a.crt", files{"a.crt": full, "a.key": c.key, "z/a.pem": full + c.root}},
		"upper case":             {"A.CER", files{"A.CER": full, "A.KEY": c.key}},
		"DER":                    {"a.cer", files{"a.cer": inDER(c.leaf), "ca.cer": inDER(c.ca), "a.key": inDER(c.key)}},
		"the root first":         {"a.crt", files{"a.crt": c.root + c.ca + c.leaf, "a.key": c.key}},
		"the root in the middle": {"a.crt", files{"a.crt": c.leaf + c.root + c.ca, "a.key": c.key}},
		"no line break":          {"a.pem", files{"a.pem": strings.TrimSpace(c.leaf) + strings.TrimSpace(c.ca) + c.key}},
		"byte order marks":       {"a.pem", files{"a.pem": strings.ReplaceAll("\ufeff"+c.leaf+"\ufeff"+c.ca+"\ufeff"+c.key, "\n", "\r\n")}},
		"UTF-16":                 {"a.pem", files{"a.pem": "\xff\xfe" + strings.Join(strings.Split(full+c.key, ""), "\x00") + "\x00"}},
		"indented, with text":    {"a.pem", files{"a.pem": strings.ReplaceAll("Bag Attributes\n"+full+"\n"+c.key, "\n", " \n\t")}},
	} {
		t.Run(name, func(t *testing.T) {
			s, _ := openFiles(t, test.files)
			wantNoProblems(t, s)
			wantChain(t, s, c, test.used)
		})
	}
}

func TestUnusedFileHasItsReason(t *testing.T) {
	c, other := issue(t), issue(t)
	type files = map[string]string
	encrypted := strings.Replace(c.key, "-----\n", "-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\n", 1)
	expandedMLDSA, _ := hex.DecodeString("3014020100300b060960864801650304031104023000") // PKCS #8 with a sequence in the place of the seed
	for _, test := range []struct {
		file, reason string
		files        files
	}{
		{"cert.pem", "key.pem has the key of another certificate", files{"cert.pem": c.leaf, "key.pem": other.key}},
		{"x_ecc/fullchain.cer", "key file x_ecc/x.key: the file is incomplete", files{"x_ecc/x.cer": c.leaf, "x_ecc/fullchain.cer": c.leaf + c.ca, "x_ecc/x.key": ""}},
		{"a.crt", "passphrase", files{"a.crt": c.leaf, "a.key": encrypted}},
		{"a.crt", "only a CERTIFICATE REQUEST", files{"a.crt": inPEM("CERTIFICATE REQUEST", []byte("x")), "a.key": c.key}},
		{"a.pem", "no private key", files{"a.pem": c.root + c.ca + c.leaf}},
		{"a.pem", "block 1 (CERTIFICATE) is invalid", files{"a.pem": strings.Replace(c.leaf, "M", "?", 1) + c.key}},
		{"privkey.pem", "the private key has no certificate", files{"privkey.pem": c.key, "chain.pem": c.ca}},
		{"a.crt", "ml-dsa.output_formats=seed-only", files{"a.crt": c.leaf, "a.key": inPEM("PRIVATE KEY", expandedMLDSA)}},
		{"a.pfx", "PKCS #12", files{"a.pfx": "x"}},
	} {
		t.Run(test.reason, func(t *testing.T) {
			s, _ := openFiles(t, test.files)
			wantProblem(t, s, test.file, test.reason)
		})
	}
}

func TestBrokenChainIsNotReplacedByTheBareCertificate(t *testing.T) {
	c := issue(t)
	s, dir := openFiles(t, map[string]string{"a.crt": c.leaf, "a.pem": c.leaf + c.ca, "a.key": c.key})
	writeFile(t, filepath.Join(dir, "a.pem"), []byte(c.leaf[:100]))
	s.Reload()
	wantProblem(t, s, "a.pem", "incomplete or not PEM")
	wantChain(t, s, c, "a.pem")
}

func TestNamesThatAreNotUTF8(t *testing.T) {
	a, b, dir := issue(t), issue(t), t.TempDir()
	for name, c := range map[string]issued{"\xfc.pem": a, "\xf6.pem": b} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(c.leaf+c.key), 0o600); err != nil {
			t.Skipf("the file system refuses the name: %v", err)
		}
	}
	if info := openStore(t, dir).Info(); len(info) != 2 || info[0].File == info[1].File || !utf8.ValidString(info[0].File+info[1].File) {
		t.Errorf("%+v, want two different names in UTF-8", info)
	}
}

func TestFileWithAnotherExtension(t *testing.T) {
	c := issue(t)
	s, dir := openFiles(t, map[string]string{"a.example": c.leaf + c.ca + c.key, "README": "x"})
	s.now = func() time.Time { return time.Now().Add(stableAge) }
	s.Reload()
	wantProblem(t, s, "a.example", "end in .pem")
	writeFile(t, filepath.Join(dir, "a.pem"), []byte(c.leaf+c.ca+c.key))
	s.Reload()
	wantNoProblems(t, s)
	wantChain(t, s, c, "a.pem")
}
