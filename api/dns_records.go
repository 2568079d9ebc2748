package api

import (
	"context"
	"net/http"
)

// DNSRecords contains the operations on the records of the public zones.
type DNSRecords interface {
	DNSRecords(ctx context.Context) ([]DNSRecord, error)
	AddDNSRecord(ctx context.Context, r DNSRecord) (DNSRecord, error) // ErrConflict beside a CNAME
	// RemoveDNSRecords removes the records with this name and type, and with this value unless that is empty.
	RemoveDNSRecords(ctx context.Context, r DNSRecord) ([]DNSRecord, error) // ErrNotFound
}

// DNSRecord is a record of the public zones.
type DNSRecord struct {
	Name     string   `json:"name"` // without the zone; @ is the zone itself
	Type     string   `json:"type"`
	Value    string   `json:"value"`
	Warnings []string `json:"warnings,omitempty"`
}

// changeDNSRecords returns a handler that passes the record in the body to change.
func changeDNSRecords[T any](s *Server, change func(DNSRecords, context.Context, DNSRecord) (T, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var result T
		record, err := decode[DNSRecord](http.MaxBytesReader(w, r.Body, maxBody))
		sendEffects := s.watchEffects(w)
		if err == nil {
			result, err = change(s.cfg.DNSRecords, r.Context(), record)
		}
		if err == nil {
			sendEffects()
		}
		s.respond(w, http.StatusOK, result, err)
	}
}

// DNSRecords implements DNSRecords.
func (c *Client) DNSRecords(ctx context.Context) ([]DNSRecord, error) {
	return call[[]DNSRecord](ctx, c, http.MethodGet, "/api/v1/zones/records", nil, nil)
}

// AddDNSRecord implements DNSRecords.
func (c *Client) AddDNSRecord(ctx context.Context, r DNSRecord) (DNSRecord, error) {
	return call[DNSRecord](ctx, c, http.MethodPost, "/api/v1/zones/records", nil, r)
}

// RemoveDNSRecords implements DNSRecords.
func (c *Client) RemoveDNSRecords(ctx context.Context, r DNSRecord) ([]DNSRecord, error) {
	return call[[]DNSRecord](ctx, c, http.MethodPost, "/api/v1/zones/records/remove", nil, r)
}
