package certstore

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
)

// lacksIssuer reports whether a chain leads to none of the roots, and ends with a certificate that says where its
// issuer's can be fetched, as public ones do. Without any roots, as in a container, it looks only for the leaf's issuer.
func lacksIssuer(chain tls.Certificate, loadRoots func() (*x509.CertPool, error)) bool {
	last, sent := chain.Leaf, x509.NewCertPool()
	for _, der := range chain.Certificate[1:] {
		c, err := x509.ParseCertificate(der)
		if err != nil {
			return false // clients may read what Go does not
		}
		sent.AddCert(c)
		last = cmp.Or(issuerOf(last, []*x509.Certificate{c}), last) // a root after a gap does not complete the chain
	}
	if len(last.IssuingCertificateURL) == 0 || bytes.Equal(last.RawIssuer, last.RawSubject) {
		return false
	}
	roots, err := loadRoots()
	if err != nil || roots.Equal(x509.NewCertPool()) {
		return last == chain.Leaf
	}
	_, err = chain.Leaf.Verify(x509.VerifyOptions{Roots: roots, Intermediates: sent})
	return errors.As(err, new(x509.UnknownAuthorityError))
}
