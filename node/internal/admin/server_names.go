package admin

import (
	"context"
	"net/http"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/wire"
)

func (s *Server) certificates(w http.ResponseWriter, r *http.Request) {
	certs, query := s.running.Parts.Certificates, r.URL.Query()
	if !query.Has("name") {
		sendList(s, certs.Certificates)(w, r)
		return
	}
	all, err := certs.CertificatesFor(r.Context(), api.CertificateQuery{Name: query.Get("name"), Ask: query.Get("ask") == "true"})
	s.respond(w, http.StatusOK, all, err)
}

func (s *Server) renewCertificates(r *http.Request, renewal api.Renewal) ([]api.CertificateState, error) {
	all, err := s.running.Parts.Certificates.RenewCertificates(r.Context(), renewal)
	return wire.OrEmpty(all), err
}

func (s *Server) revokeCertificates(r *http.Request, revocation api.Revocation) ([]api.CertificateState, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), api.RevokeTimeout) // what is revoked must be replaced
	defer cancel()
	all, err := s.running.Parts.Certificates.RevokeCertificates(ctx, revocation)
	return wire.OrEmpty(all), err
}

// changeDNSRecords returns a handler that passes the record in the body to change.
func changeDNSRecords[T any](s *Server, change func(context.Context, api.DNSRecord) (T, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var result T
		record, err := decode[api.DNSRecord](http.MaxBytesReader(w, r.Body, maxBody))
		sendEffects := s.watchEffects(w)
		if err == nil {
			result, err = change(r.Context(), record)
		}
		if err == nil {
			sendEffects()
		}
		s.respond(w, http.StatusOK, result, err)
	}
}

func (s *Server) setNameServers(w http.ResponseWriter, r *http.Request) {
	body, err := decode[api.NameServers](http.MaxBytesReader(w, r.Body, maxBody))
	if err == nil {
		err = s.running.SetNameServers(r.Context(), body.POPs)
	}
	s.respondNoContent(w, err)
}
