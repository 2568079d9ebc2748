package dialer

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/netx"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// verifier checks the certificate of one endpoint. Its errors fit the 120 bytes of a verdict, with their remedies.
type verifier struct {
	name, trust string
	roots       *x509.CertPool
}

func newVerifier(e mesh.Endpoint) verifier {
	v := verifier{name: e.ServerName(), trust: e.Transport.Spec().Trust}
	if v.trust == "" {
		v.roots = netx.PublicRoots()
	} else {
		v.roots = x509.NewCertPool()
		v.roots.AppendCertsFromPEM([]byte(v.trust)) // none for a fingerprint
	}
	return v
}

func (v verifier) verify(state tls.ConnectionState) error {
	leaf := state.PeerCertificates[0] // a client always has one
	fingerprint := mesh.Fingerprint(leaf)
	if v.trust == mesh.TrustAny || v.trust == fingerprint {
		return nil
	}
	options := x509.VerifyOptions{Roots: v.roots, Intermediates: x509.NewCertPool()}
	for _, cert := range state.PeerCertificates[1:] {
		options.Intermediates.AddCert(cert)
	}
	switch _, err := leaf.Verify(options); {
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return errors.New("unknown certificate; give --trust CA_FILE, or " + fingerprint)
	case err != nil && time.Now().After(leaf.NotAfter):
		return errors.New("expired certificate; renew it, or give --trust " + fingerprint)
	case err != nil:
		return err
	case leaf.VerifyHostname(v.name) == nil:
		return nil
	case len(leaf.DNSNames) == 0:
		return errors.New("the certificate has no host name; give --trust " + fingerprint)
	}
	return fmt.Errorf("wrong name; give --tls-name: the certificate is for %s, not for %s", strings.Trim(strconv.Quote(leaf.DNSNames[0]), `"`), v.name)
}
