package certstore

import (
	"cmp"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"strings"
	"testing"
	"time"
)

// signedBy returns a certificate, which is an authority's unless its name has a dot. Without an issuer it is self-signed.
func signedBy(t *testing.T, name string, issuer *x509.Certificate, issuerURL ...string) *x509.Certificate {
	c := &x509.Certificate{Subject: pkix.Name{CommonName: name}, DNSNames: []string{name}, IssuingCertificateURL: issuerURL,
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour), IsCA: !strings.Contains(name, "."), BasicConstraintsValid: true}
	der, err := x509.CreateCertificate(rand.Reader, c, cmp.Or(issuer, c), ecdsaKey().Public(), ecdsaKey())
	if err == nil {
		c, err = x509.ParseCertificate(der)
	}
	if err != nil {
		t.Fatal(err)
	}
	return c
}

const issuerURL = "http://ca.invalid/issuer.der"

func TestWhichChainsLackAnIssuer(t *testing.T) {
	type chain = []*x509.Certificate
	root, private := signedBy(t, "root", nil), signedBy(t, "private", nil, issuerURL)
	upper := signedBy(t, "upper", root, issuerURL)
	lower := signedBy(t, "lower", upper, issuerURL)
	leaf, roots := signedBy(t, "a.test", lower, issuerURL), x509.NewCertPool()
	roots.AddCert(root)
	for name, c := range map[string]struct {
		chain
		withRoots, without bool
	}{
		"whole":                    {chain{leaf, lower, upper}, false, false},
		"alone":                    {chain{leaf}, true, true},
		"one of two intermediates": {chain{leaf, lower}, true, false},
		"another intermediate":     {chain{leaf, upper}, true, true},
		"only with its root":       {chain{leaf, root}, true, true},
		"private with another":     {chain{signedBy(t, "a.test", private), upper}, false, false},
		"cross-signed root":        {chain{leaf, lower, upper, signedBy(t, "root", private, issuerURL)}, false, false},
		"self-signed":              {chain{signedBy(t, "a.test", nil, issuerURL)}, false, false},
		"private":                  {chain{signedBy(t, "a.test", private)}, false, false},
		"private with its root":    {chain{signedBy(t, "a.test", private, issuerURL), private}, false, false},
	} {
		sent := tls.Certificate{Leaf: c.chain[0]}
		for _, cert := range c.chain {
			sent.Certificate = append(sent.Certificate, cert.Raw)
		}
		for pool, want := range map[*x509.CertPool]bool{roots: c.withRoots, x509.NewCertPool(): c.without} {
			if lacksIssuer(sent, func() (*x509.CertPool, error) { return pool, nil }) != want {
				t.Errorf("%s, with roots %t: want %t", name, pool == roots, want)
			}
		}
	}
}

func TestIncompleteChainIsServedWithAProblem(t *testing.T) {
	dir, whole := t.TempDir(), makeCert(t, certOptions{key: ecdsaKey()}, "a.test")
	writePair(t, dir, "a", pemPair{signedBy(t, "a.test", signedBy(t, "issuer", nil), issuerURL).Raw, whole.key})
	s := openStore(t, dir)
	if all := s.Problems(); len(all) != 1 || !strings.Contains(all[0].Message, "intermediate") || s.Certificate("a.test") == nil {
		t.Errorf("it is not served, or has the problems %v", all)
	}
	writePair(t, dir, "a", whole)
	if s.Reload(); len(s.Problems()) > 0 {
		t.Errorf("after the repair: %v", s.Problems())
	}
}
