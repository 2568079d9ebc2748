package identity

import (
	"crypto/ed25519"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"math/big"
	"net/url"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

var (
	notBefore        = time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)
	notAfter         = time.Date(2120, 1, 1, 0, 0, 0, 0, time.UTC)
	verificationTime = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC) // the same for all clocks, so a wrong one does not matter
)

// fixedTime is the clock of all TLS configurations of this package.
func fixedTime() time.Time { return verificationTime }

// authority is the CA derived from a cluster key. It is identical, to the byte, on all POPs that
// have the key.
type authority struct {
	id         string // of the cluster key; also the common name of subject and issuer
	cert       *x509.Certificate
	privateKey ed25519.PrivateKey
	roots      *x509.CertPool // only cert
}

func newAuthority(k Key) (*authority, error) {
	a := &authority{id: k.ID(), privateKey: ed25519.NewKeyFromSeed(k.derive("edgeproxy/1 ca ed25519 seed", ed25519.SeedSize))}
	publicKey := a.privateKey.Public().(ed25519.PublicKey)
	template := &x509.Certificate{
		SerialNumber:          big.NewInt(1),
		Subject:               pkix.Name{CommonName: a.id},
		NotBefore:             notBefore,
		NotAfter:              notAfter,
		IsCA:                  true,
		MaxPathLenZero:        true, // it cannot sign another CA
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageCertSign,
		SubjectKeyId:          shortHash(publicKey), // set here, because Go's default has changed between releases
	}
	var err error
	if a.cert, err = sign(template, template, publicKey, a.privateKey); err != nil {
		return nil, fmt.Errorf("cannot derive the certificate authority from cluster key %s: %w", a.id, err)
	}
	a.roots = x509.NewCertPool()
	a.roots.AddCert(a.cert)
	return a, nil
}

// issue returns a certificate for a node. For the same arguments it is always identical. It returns
// an error if the node id is invalid.
func (a *authority) issue(node string, publicKey ed25519.PublicKey) (*x509.Certificate, error) {
	if err := checkNodeID(node); err != nil {
		return nil, err
	}
	cert, err := sign(nodeTemplate(node, publicKey), a.cert, publicKey, a.privateKey)
	if err != nil {
		return nil, fmt.Errorf("cannot create the certificate of POP %q with cluster key %s: %w", node, a.id, err)
	}
	return cert, nil
}

func nodeTemplate(node string, publicKey ed25519.PublicKey) *x509.Certificate {
	return &x509.Certificate{
		SerialNumber:          new(big.Int).SetBytes(append([]byte{1}, shortHash(publicKey, []byte(node))[:15]...)),
		NotBefore:             notBefore,
		NotAfter:              notAfter,
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		URIs:                  []*url.URL{nodeURI(node)},
	}
}

// sign returns a signed certificate. It passes no random source, because Ed25519 needs none, so the
// result is always the same.
func sign(template, parent *x509.Certificate, publicKey ed25519.PublicKey, signer ed25519.PrivateKey) (*x509.Certificate, error) {
	der, err := x509.CreateCertificate(nil, template, parent, publicKey, signer)
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificate(der)
}

// verify returns the node id of a peer's certificate, or an error if this authority did not issue
// the certificate for this usage (client or server).
func (a *authority) verify(cert *x509.Certificate, usage x509.ExtKeyUsage) (node string, err error) {
	_, err = cert.Verify(x509.VerifyOptions{Roots: a.roots, CurrentTime: verificationTime, KeyUsages: []x509.ExtKeyUsage{usage}})
	if err != nil {
		return "", err
	}
	return certNodeID(cert)
}

// certNodeID returns the node id in a certificate. It returns an error if there is not exactly one.
func certNodeID(cert *x509.Certificate) (string, error) {
	if _, ok := cert.PublicKey.(ed25519.PublicKey); !ok {
		return "", errors.New("the other POP's certificate is not for an Ed25519 key")
	}
	if len(cert.URIs) != 1 || len(cert.DNSNames)+len(cert.IPAddresses)+len(cert.EmailAddresses) > 0 {
		return "", errors.New("the other POP's certificate does not name exactly one POP")
	}
	text := cert.URIs[0].String()
	node, err := url.PathUnescape(strings.TrimPrefix(text, nodeURIPrefix))
	if err != nil || checkNodeID(node) != nil || nodeURI(node).String() != text {
		return "", errors.New("the other POP's certificate has no valid POP name")
	}
	return node, nil
}

// nodeURIPrefix and the escaped node id are the certificate's subject alternative name. It is a
// URI, because some ids are not valid DNS names (underscores, two dots in a row).
const nodeURIPrefix = "edgeproxy:node/"

func nodeURI(node string) *url.URL {
	scheme, rest, _ := strings.Cut(nodeURIPrefix, ":")
	return &url.URL{Scheme: scheme, Opaque: rest + url.PathEscape(node)}
}

const maxNodeID = 255 // bytes; configured ids are at most 63

func checkNodeID(node string) error {
	notPrintable := func(r rune) bool { return !unicode.IsPrint(r) }
	if node == "" || len(node) > maxNodeID || !utf8.ValidString(node) || strings.ContainsFunc(node, notPrintable) {
		return fmt.Errorf("invalid POP name %.64q: use 1 to %d bytes of printable text", node, maxNodeID)
	}
	return nil
}

// shortHash returns the first 20 bytes of a SHA-256 hash.
func shortHash(parts ...[]byte) []byte {
	h := sha256.New()
	for _, p := range parts {
		h.Write(p)
	}
	return h.Sum(nil)[:20]
}
