package testkit

import (
	"cmp"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"testing"
	"time"
)

// This file makes chains of certificates for tests.
//
//	ca := testkit.NewAuthority(t, "Devices", nil)
//	device := testkit.NewCert(t, "pump-7", ca, x509.Certificate{})

// NewCert returns a certificate with a common name and its chain. It is self-signed if issuer is nil, and lasts
// a day unless the template has an expiry.
func NewCert(t testing.TB, name string, issuer *tls.Certificate, template x509.Certificate) *tls.Certificate {
	t.Helper()
	public, key, _ := ed25519.GenerateKey(nil) // cannot fail
	template.Subject.CommonName, template.NotAfter = name, cmp.Or(template.NotAfter, time.Now().Add(24*time.Hour))
	issuer = cmp.Or(issuer, &tls.Certificate{Leaf: &template, PrivateKey: key})
	der, err := x509.CreateCertificate(rand.Reader, &template, issuer.Leaf, public, issuer.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	return &tls.Certificate{Certificate: append([][]byte{der}, issuer.Certificate...), PrivateKey: key, Leaf: leaf}
}

// NewAuthority is NewCert for a certificate that may sign others.
func NewAuthority(t testing.TB, name string, issuer *tls.Certificate) *tls.Certificate {
	t.Helper()
	return NewCert(t, name, issuer, x509.Certificate{IsCA: true, BasicConstraintsValid: true})
}

// CertPEM returns a certificate without its chain, and its key.
func CertPEM(c *tls.Certificate) (cert, key string) {
	private, _ := x509.MarshalPKCS8PrivateKey(c.PrivateKey) // it knows the keys of NewCert
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Leaf.Raw})),
		string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}))
}
