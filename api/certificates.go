package api

import (
	"context"
	"net/http"
	"time"
)

// RevokeTimeout is how long a POP waits for the authority when it revokes certificates.
const RevokeTimeout = time.Minute

// CertificateState describes a certificate file, or an ordered certificate with its orders.
type CertificateState struct {
	Names     []string  `json:"names"`             // of an ordered certificate: those of its service
	Missing   []string  `json:"missing,omitempty"` // those of Names that it lacks
	File      string    `json:"file,omitempty"`    // empty: it is ordered
	Apps      []string  `json:"apps,omitempty"`    // whose services order it
	Issuer    string    `json:"issuer,omitempty"`  // name of the authority; empty: there is no certificate
	Serial    string    `json:"serial,omitempty"`  // of an ordered certificate, hexadecimal
	NotAfter  time.Time `json:"not_after,omitzero"`
	Revoked   bool      `json:"revoked,omitempty"`
	Problem   string    `json:"problem,omitempty"`   // of the file, or of the last order
	Step      string    `json:"step,omitempty"`      // what the order does now; empty: none runs or is due
	NextOrder time.Time `json:"next_order,omitzero"` // zero for files, and while there is a Step
}

// Renewal asks for new orders.
type Renewal struct {
	Name string `json:"name,omitempty"` // a host name or an app; empty: all ordered certificates
}

// Revocation asks to revoke ordered certificates.
type Revocation struct {
	Name        string `json:"name"`                  // a host name or an app
	Previous    bool   `json:"previous,omitempty"`    // only those that other certificates have replaced
	Compromised bool   `json:"compromised,omitempty"` // tell the authority that the private keys were stolen
}

// Certificates returns the certificate files of this POP and the ordered certificates that services need.
func (c *Client) Certificates(ctx context.Context) ([]CertificateState, error) {
	return call[[]CertificateState](ctx, c, http.MethodGet, "/api/v1/certificates", nil, nil)
}

// RenewCertificates starts orders and returns their certificates. It does not wait for the results.
// It can return ErrNotFound.
func (c *Client) RenewCertificates(ctx context.Context, r Renewal) ([]CertificateState, error) {
	return call[[]CertificateState](ctx, c, http.MethodPost, "/api/v1/certificates/renew", nil, r)
}

// RevokeCertificates returns the certificates that the authority has revoked.
// It can return ErrNotFound or ErrUnavailable.
func (c *Client) RevokeCertificates(ctx context.Context, r Revocation) ([]CertificateState, error) {
	return call[[]CertificateState](ctx, c.withTimeout(RevokeTimeout+clientTimeout), http.MethodPost, "/api/v1/certificates/revoke", nil, r)
}
