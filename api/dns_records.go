package api

import (
	"context"
	"net/http"
)

// DNSRecord is a record of the public zones.
type DNSRecord struct {
	Name     string   `json:"name"` // without the zone; @ is the zone itself
	Type     string   `json:"type"`
	Value    string   `json:"value"`
	Warnings []string `json:"warnings,omitempty"`
}

// DNSRecords returns the records of the public zones.
func (c *Client) DNSRecords(ctx context.Context) ([]DNSRecord, error) {
	return call[[]DNSRecord](ctx, c, http.MethodGet, "/api/v1/zones/records", nil, nil)
}

// AddDNSRecord adds a record. It returns ErrConflict beside a CNAME.
func (c *Client) AddDNSRecord(ctx context.Context, r DNSRecord) (DNSRecord, error) {
	return call[DNSRecord](ctx, c, http.MethodPost, "/api/v1/zones/records", nil, r)
}

// RemoveDNSRecords removes the records with this name and type, and with this value unless that is empty.
// It can return ErrNotFound.
func (c *Client) RemoveDNSRecords(ctx context.Context, r DNSRecord) ([]DNSRecord, error) {
	return call[[]DNSRecord](ctx, c, http.MethodPost, "/api/v1/zones/records/remove", nil, r)
}
