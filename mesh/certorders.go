package mesh

import (
	"encoding/json"
	"errors"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh/schema"
)

var certOrders = &schema.Table{Name: "cert_orders", Extends: "certs", ByPOPs: true, Help: "The order history for a row of certs.", Columns: []schema.Column{
	unreadKey("id", "id in certs"),
	{Name: "issued", Help: "the latest certificates, each with time, key and authority",
		Field: field(convert(anyText, "JSON", parseIssued), func(o *CertOrders) *[]Issued { return &o.Issued })},
	{Name: "previous", Help: "the chain that the current one has replaced, in PEM",
		Field: field(anyText, func(o *CertOrders) *string { return &o.Previous })},
	{Name: "requested_ms", Help: "when an operator last asked for an order",
		Field: field(unixTime(time.Millisecond), func(o *CertOrders) *time.Time { return &o.Requested })},
	{Name: "replace_key", Help: "fingerprint of a key whose certificate has to be replaced",
		Field: field(anyName, func(o *CertOrders) *string { return &o.ReplaceKey })},
	{Name: "revoked_key", Help: "fingerprint of a key whose certificate is revoked",
		Field: field(anyName, func(o *CertOrders) *string { return &o.RevokedKey })},
	{Name: "retry_after_ms", Help: "no POP orders automatically before this time",
		Field: field(unixTime(time.Millisecond), func(o *CertOrders) *time.Time { return &o.RetryAfter })},
}}

// CertOrders is what the POPs remember of the orders for a row of certs. It can be missing or
// be about another chain, so it names certificates by the fingerprints of their keys.
type CertOrders struct {
	Issued     []Issued  // the latest certificates, the oldest first
	Previous   string    // PEM, the chain that the current one has replaced; "" if there is none
	Requested  time.Time // when an operator last asked for an order
	ReplaceKey string    // the certificate with this key has to be replaced
	RevokedKey string    // the certificate with this key is revoked
	RetryAfter time.Time // no POP orders automatically before this time
}

// Issued describes a certificate that an authority has issued.
type Issued struct {
	At        time.Time `json:"at"`
	Names     string    `json:"names"`     // CertID of the names that it has
	Key       string    `json:"key"`       // fingerprint of its public key
	Directory string    `json:"directory"` // URL of the authority; only its host and a hash if it may have a token
}

// maxIssued is the maximum number of certificates in a row.
const maxIssued = 100

func parseIssued(s string) (list []Issued, err error) {
	if s != "" && (json.Unmarshal([]byte(s), &list) != nil || len(list) > maxIssued) {
		return nil, errors.New("the value is not a list of certificates")
	}
	return list, nil
}

// Columns returns the values of the row by column, without the id.
func (o CertOrders) Columns() map[string]any {
	return map[string]any{"issued": jsonOrNull(o.Issued), "previous": textOrNull(o.Previous), "requested_ms": millisOrNull(o.Requested),
		"replace_key": textOrNull(o.ReplaceKey), "revoked_key": textOrNull(o.RevokedKey), "retry_after_ms": millisOrNull(o.RetryAfter)}
}

func textOrNull(s string) any {
	if s == "" {
		return nil
	}
	return s
}

func millisOrNull(at time.Time) any {
	if at.IsZero() {
		return nil
	}
	return at.UnixMilli()
}

func jsonOrNull[T any](list []T) any {
	text, err := json.Marshal(list)
	if err != nil || len(list) == 0 {
		return nil
	}
	return string(text)
}
