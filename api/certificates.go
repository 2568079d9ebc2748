package api

import (
	"context"
	"net/http"
	"net/url"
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

	Domain  bool          `json:"domain,omitempty"`  // it is a custom domain, whose Problem is worded for its owner
	Domains *DomainCounts `json:"domains,omitempty"` // only in the entry with the name *, which stands for all custom domains
}

// DomainCounts has the numbers of custom domains in the mesh.
type DomainCounts struct {
	Total   int `json:"total"`
	Waiting int `json:"waiting"` // for their first order, or for one that an operator has asked for
	Failing int `json:"failing"` // their last order has failed, or the app refuses them
}

// CertificateQuery selects the certificates of one name.
type CertificateQuery struct {
	Name string // a host name, a custom domain or an app
	Ask  bool   // if the name has no certificate and no order, ask the app whether it allows that custom domain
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

// Certificates returns the certificate files of this POP and the ordered certificates that services need. Of the
// custom domains it returns the number, and up to 100 that fail.
func (c *Client) Certificates(ctx context.Context) ([]CertificateState, error) {
	return call[[]CertificateState](ctx, c, http.MethodGet, "/api/v1/certificates", nil, nil)
}

// CertificatesFor returns the certificates of one name, or why a custom domain has none. It can return ErrNotFound.
func (c *Client) CertificatesFor(ctx context.Context, q CertificateQuery) ([]CertificateState, error) {
	query := url.Values{"name": {q.Name}}
	if q.Ask {
		query.Set("ask", "true")
	}
	return call[[]CertificateState](ctx, c, http.MethodGet, "/api/v1/certificates", query, nil)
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
