package httproute

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
)

// Authorities is the Proof of the setting client_ca. Each value of that setting is NAME@FINGERPRINT:BASE64, with a certificate in DER.
type Authorities struct {
	Pool  *x509.CertPool // never nil, which would mean the public authorities
	Names []string       // each ends with a part of the fingerprint
}

func newAuthorities(values []string) *Authorities {
	a := &Authorities{Pool: x509.NewCertPool()}
	for _, value := range values {
		if cert, err := certificateIn(value); err == nil { // ForPeople leaves only the name
			a.Pool.AddCert(cert)
		}
		a.Names = append(a.Names, before(value, ":"))
	}
	return a
}

func authoritiesOf(r Route) Proof { return newAuthorities(r.Settings["client_ca"]) }

// Authorities returns the authorities of all routes. Without Names, a handshake need not ask for a certificate.
func (l List) Authorities() *Authorities { return newAuthorities(l.authorityValues()) }

// HandshakeNames returns the authorities that a handshake names. For a client's own certificate they include its issuer,
// because browsers choose by that. The pool must not be used to verify.
func (l List) HandshakeNames() *x509.CertPool {
	pool := l.Authorities().Pool
	for _, value := range l.authorityValues() {
		if cert, err := certificateIn(value); err == nil && !cert.IsCA {
			pool.AddCert(&x509.Certificate{Raw: cert.RawIssuer, RawSubject: cert.RawIssuer}) // a name without a key
		}
	}
	return pool
}

func (l List) authorityValues() (values []string) {
	for _, r := range l {
		if r.Value("client_ca") != Off {
			values = append(values, r.Settings["client_ca"]...)
		}
	}
	slices.Sort(values)
	return slices.Compact(values)
}

// AuthorityExpiries returns when each authority for the route's client certificates expires, by name.
func (r Route) AuthorityExpiries() map[string]time.Time {
	all := map[string]time.Time{}
	for _, value := range r.Settings["client_ca"] {
		if cert, err := certificateIn(value); err == nil { // otherwise it is off
			all[before(value, ":")] = cert.NotAfter
		}
	}
	return all
}

func (a *Authorities) names() []string { return a.Names }
func (*Authorities) headers() []string { return nil }
func (*Authorities) phrase() string    { return "with a certificate from " }

// Explain implements Proof.
func (a *Authorities) Explain() string {
	return "Requests without a client certificate from " + strings.Join(a.Names, " or ") + " get 403."
}

// certificateIn returns the certificate of a value, which may lack its name.
func certificateIn(value string) (*x509.Certificate, error) {
	der, err := base64.StdEncoding.DecodeString(value[strings.IndexByte(value, ':')+1:])
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificate(der)
}

var (
	errNoCertificate = errors.New("found no certificate; give the authority's lines from " + pemBegin + " to " + pemEnd)
	wordPattern      = regexp.MustCompile(`[A-Za-z0-9]+`)
)

// parseAuthority gives a certificate its name. All POPs must get the same result, so it does not check the expiry,
// and the form of the name must never change. Its error does not quote the text, which may be a private key.
func parseAuthority(text string) (string, error) {
	cert, err := certificateIn(text)
	if err != nil {
		return "", errNoCertificate
	}
	name := strings.Join(wordPattern.FindAllString(cert.Subject.CommonName, -1), "-")
	fingerprint := sha256.Sum256(cert.Raw)
	return fmt.Sprintf("%.32s@%x:%s", name, fingerprint[:4], base64.StdEncoding.EncodeToString(cert.Raw)), nil
}

const pemBegin, pemEnd = "-----BEGIN CERTIFICATE-----", "-----END CERTIFICATE-----"

// IsPEM reports whether a text has a PEM block of any type.
func IsPEM(text string) bool { return strings.Contains(text, "-----BEGIN ") }

// AuthoritiesInPEM returns the certificates of a text as values of client_ca, separated by commas. It ignores all else, such
// as a private key. Unlike pem.Decode it accepts indented or joined lines, and does not skip a damaged certificate.
// It refuses a revocation list, whose certificates would still be admitted.
func AuthoritiesInPEM(text string) (string, error) {
	if strings.Contains(text, "-----BEGIN X509 CRL-----") {
		return "", errors.New("POPs cannot check a revocation list (CRL), so remove it; " +
			"to withdraw a certificate, replace its authority by a new one, or by the certificates that remain")
	}
	var values []string
	for i, block := range strings.Split(text, pemBegin)[1:] {
		cert, err := certificateIn(strings.Join(strings.Fields(before(block, pemEnd)), ""))
		if err != nil {
			return "", fmt.Errorf("certificate %d is invalid (%w); copy it again, or remove it", i+1, err)
		}
		values = append(values, base64.StdEncoding.EncodeToString(cert.Raw))
	}
	if values == nil {
		return "", errNoCertificate // an empty value would remove the setting
	}
	return strings.Join(values, ","), nil
}

// ForExport returns a value of the setting as a file has it. An authority becomes PEM, below a line with its name.
func (s *Setting) ForExport(value string) string {
	cert, err := certificateIn(value)
	if s.Name != "client_ca" || err != nil {
		return value
	}
	return fmt.Sprintf("# %s\n%s", before(value, ":"), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Raw}))
}
