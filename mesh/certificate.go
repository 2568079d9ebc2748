package mesh

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh/schema"
)

// SourceACME is the value of service_certs.source for certificates that the POPs order from a
// certificate authority.
const SourceACME = "acme"

// SourceSelfSigned is the value for a certificate that each POP makes by itself, and no client trusts.
const SourceSelfSigned = "self-signed"

var serviceCerts = &schema.Table{Name: "service_certs", Extends: "services", Sparse: true, Help: "Services whose certificates do not come from files.", Columns: []schema.Column{
	unreadKey("app", "name of the app"),
	{Name: "source", JSON: "cert", Flag: "cert", Help: "`source` of its certificates with tls-terminate: acme orders them from a certificate authority, self-signed is for tests", Default: "files in --cert-dir",
		Field: field(convert(anyText, "acme or self-signed", parseCertSource), func(s *Service) *string { return &s.Cert })},
}}

func parseCertSource(s string) (string, error) {
	source := strings.ToLower(strings.TrimSpace(s))
	if source != "" && source != SourceACME && source != SourceSelfSigned {
		return "", fmt.Errorf("%q is not acme or self-signed; leave the value empty to use certificates from files", clip(s))
	}
	return source, nil
}

var certs = &schema.Table{Name: "certs", ByPOPs: true, Help: "The certificates that the POPs order, each with its last order.", Columns: []schema.Column{
	keyColumn("id", "a hash of the names", func(c *Cert) *string { return &c.ID }),
	{Name: "names", Help: "the certificate's DNS names, sorted and separated by commas",
		Field: override(setter(anyText, func(c *Cert, names string) { c.Names = strings.Split(names, ",") }))},
	{Name: "chain", Help: "the certificates in PEM", Default: "none was issued yet",
		Field: field(anyText, func(c *Cert) *string { return &c.Chain })},
	{Name: "challenges", Help: "the ACME challenges that the certificate authority is checking now",
		Field: field(convert(anyText, "JSON", parseChallenges), func(c *Cert) *[]Challenge { return &c.Challenges })},
	{Name: "pop", Help: "the POP that made the last order",
		Field: field(anyName, func(c *Cert) *string { return &c.POP })},
	{Name: "started_ms", Help: "start of the last order",
		Field: field(unixTime(time.Millisecond), func(c *Cert) *time.Time { return &c.Started })},
	{Name: "ended_ms", Help: "end of the last finished order",
		Field: field(unixTime(time.Millisecond), func(c *Cert) *time.Time { return &c.Ended })},
	{Name: "failures", Help: "failed orders since the last success",
		Field: field(integer(0, 0, MaxNumber), func(c *Cert) *int64 { return &c.Failures })},
	{Name: "problem", Help: "why the last order failed",
		Field: field(anyText, func(c *Cert) *string { return &c.Problem })},
	{Name: "renew_ms", Help: "when the next order is due",
		Field: field(unixTime(time.Millisecond), func(c *Cert) *time.Time { return &c.Renew })},
}}

// Cert is a certificate that the POPs order by ACME, with the state of its last order.
type Cert struct {
	ID         string      // CertID(Names)
	Names      []string    // sorted
	Chain      string      // PEM, the server's certificate first; "" if none has been issued yet
	Challenges []Challenge // that the current order has to answer
	POP        string      // that made the last order
	Started    time.Time   // start of the last order, in mesh time; zero if there was none
	Ended      time.Time   // end of the last finished order
	Failures   int64       // failed orders since the last success
	Problem    string      // why the last order failed; "" if it did not
	Renew      time.Time   // when the next order is due; zero if that is not known
	Orders     CertOrders  // from the table cert_orders
}

// Challenge is a proof to a certificate authority that the POPs control a DNS name.
type Challenge struct {
	Type  string `json:"type"` // of ACME: http-01, tls-alpn-01 or dns-01
	Name  string `json:"name"`
	Token string `json:"token"`
	Proof string `json:"proof"` // the key authorization; for dns-01 the text of the TXT record
}

// CertID returns the id of the certificate for these names. Their order does not matter.
func CertID(names []string) string {
	sum := sha256.Sum256([]byte(strings.Join(slices.Sorted(slices.Values(names)), ",")))
	return hex.EncodeToString(sum[:8])
}

// maxChallenges is the maximum number of challenges in a row.
const maxChallenges = 1000

// ParseCert reads a row of certs, with the values in the order of CertColumns. It returns a
// *FieldError or FieldErrors if columns are invalid, and the certificate with the valid ones. If
// the names are invalid or do not belong to the id, Names is nil and the certificate must not be
// used.
func ParseCert(row []any) (Cert, error) {
	var c Cert
	errs := readRow(certs, &c, row)
	if len(row) == len(certs.Columns) && CertID(c.Names) != c.ID {
		c.Names = nil
		errs.add("names", "the certificate's DNS names do not match the row's id, which must be their hash")
	}
	return c, errs.err()
}

func parseChallenges(s string) (list []Challenge, err error) {
	if s != "" && (json.Unmarshal([]byte(s), &list) != nil || len(list) > maxChallenges) {
		return nil, errors.New("the value is not a valid JSON list of pending ACME challenges; only edgeproxy should write this column")
	}
	return list, nil
}

// Columns returns the values of the row by column, without the id.
func (c Cert) Columns() map[string]any {
	return map[string]any{"names": strings.Join(c.Names, ","), "chain": textOrNull(c.Chain), "challenges": jsonOrNull(c.Challenges), "pop": c.POP,
		"started_ms": millisOrNull(c.Started), "ended_ms": millisOrNull(c.Ended), "failures": c.Failures, "problem": textOrNull(c.Problem), "renew_ms": millisOrNull(c.Renew)}
}

var certKeys = &schema.Table{Name: "cert_keys", ByPOPs: true, Help: "The private keys of the certificates in certs, each encrypted for one POP.", Columns: []schema.Column{
	unreadKey("id", "fingerprint of the public key, a space, and the name of the POP"),
	{Name: "sealed", Help: "the key, encrypted with age, in base64",
		Field: field(anyText, func(sealed *string) *string { return sealed })},
}}

// CertKey identifies the copy of a private key that is encrypted for one POP.
type CertKey struct {
	Key string // fingerprint of the public key
	POP string
}

// ID returns the id of the row in cert_keys.
func (k CertKey) ID() string { return k.Key + " " + k.POP }

// ParseCertKey reads a row of cert_keys, with the values in the order of its columns. sealed is
// the encrypted private key. The error is a *FieldError or FieldErrors.
func ParseCertKey(row []any) (k CertKey, sealed string, err error) {
	errs := readRow(certKeys, &sealed, row)
	if k.Key, k.POP, _ = strings.Cut(keyOf(row), " "); k.POP == "" {
		errs.add("id", "%q is not a key fingerprint and the name of a POP, separated by a space", clip(keyOf(row)))
	}
	return k, sealed, errs.err()
}
