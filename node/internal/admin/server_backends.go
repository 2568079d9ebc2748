package admin

import (
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/wire"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/match"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// listBackends responds with all backends, or those of the requested app or region.
func (s *Server) listBackends(w http.ResponseWriter, r *http.Request) {
	query, err := parseParameters(r, "app", "region")
	if err != nil {
		s.respond(w, 0, nil, err)
		return
	}
	l, err := s.pop.Backends(r.Context())
	if app, region := query.Get("app"), query.Get("region"); app != "" || region != "" {
		l.Backends = slices.DeleteFunc(slices.Clone(l.Backends), func(b api.Backend) bool {
			return app != "" && b.App != app || region != "" && !strings.EqualFold(b.Region, region)
		})
		l.Backends, l.Total = wire.OrEmpty(l.Backends), len(l.Backends)
	}
	for i := range l.Backends {
		l.Backends[i].HealthCheck = visibleCheck(r, l.Backends[i].HealthCheck)
	}
	s.respond(w, http.StatusOK, l, err)
}

func (s *Server) getBackend(w http.ResponseWriter, r *http.Request) {
	b, err := s.pop.Backend(r.Context(), r.PathValue("id"))
	b.HealthCheck = visibleCheck(r, b.HealthCheck)
	s.respond(w, http.StatusOK, b, err)
}

func (s *Server) createBackend(r *http.Request, set api.Patch) (api.Backend, error) {
	b, err := s.pop.CreateBackend(r.Context(), set)
	if err == nil {
		s.log.Info().Str("backend", b.ID).Msg("backend created through the admin API")
	}
	return b, withRequestField(set, err, true)
}

func (s *Server) updateBackend(w http.ResponseWriter, r *http.Request) {
	set, err := decodePatch[api.Patch](w, r)
	if err == nil && set.ID != nil && *set.ID != r.PathValue("id") {
		err = &mesh.FieldError{Field: "id", Message: "the ID of a backend cannot be changed: remove the backend and add it under the new id"}
	}
	if err != nil {
		s.respond(w, 0, nil, err)
		return
	}
	start := time.Now()
	b, err := s.pop.UpdateBackend(r.Context(), r.PathValue("id"), set)
	if err == nil && canStopServing(set) {
		b.Warnings = append(b.Warnings, s.running.Parts.Losses.WarningsSince(r.Context(), start)...)
	}
	if err == nil {
		s.log.Info().Str("backend", b.ID).Msg("backend changed through the admin API")
	}
	s.respond(w, http.StatusOK, b, withRequestField(set, err, false))
}

func (s *Server) deleteBackend(w http.ResponseWriter, r *http.Request) {
	id := r.PathValue("id")
	query, err := parseParameters(r, "registered", "addr")
	if err != nil {
		s.respond(w, 0, nil, err)
		return
	}
	if query.Has("registered") || query.Has("addr") {
		if err = s.checkAgentApp(r.Context(), id, nil); err == nil {
			err = s.unregister(r.Context(), id, query)
		}
	} else if isAgent(r) {
		err = forbiddenError("an agent token can remove only backends that registered themselves: add ?registered=true")
	} else {
		err = s.deleteOperatorsBackend(w, r, id)
	}
	if err != nil {
		s.respond(w, 0, nil, err)
		return
	}
	s.log.Info().Str("backend", id).Msg("backend removed through the admin API")
	w.WriteHeader(http.StatusNoContent)
}

// deleteOperatorsBackend deletes a backend on behalf of an operator, and sets the headers with the effects.
func (s *Server) deleteOperatorsBackend(w http.ResponseWriter, r *http.Request, id string) error {
	start, sendEffects := time.Now(), s.watchEffects(w, id)
	if err := s.pop.DeleteBackend(r.Context(), id); err != nil {
		return err
	}
	sendEffects()
	for _, text := range s.running.Parts.Losses.WarningsSince(r.Context(), start) {
		w.Header().Add(api.HeaderWarning, text)
	}
	return nil
}

func (s *Server) explain(w http.ResponseWriter, r *http.Request) {
	query, err := parseParameters(r, "client", "app", "url", "key_hash", "method", "header")
	if err != nil {
		s.respond(w, 0, nil, err)
		return
	}
	client, err := netip.ParseAddr(strings.TrimSpace(query.Get("client")))
	if err != nil {
		writeError(w, http.StatusBadRequest, "client", fmt.Sprintf("%q is not an IP address", query.Get("client")))
		return
	}
	details, err := parseRequestDetails(query)
	if err != nil {
		s.respond(w, 0, nil, err)
		return
	}
	var e route.Explanation
	if query.Has("url") {
		e, err = s.pop.ExplainURL(r.Context(), client, query.Get("url"), details)
	} else {
		e, err = s.pop.ExplainRequest(r.Context(), client, query.Get("app"), details)
	}
	e.Text = e.Sentence()
	s.respond(w, http.StatusOK, e, err)
}

// parseRequestDetails reads the parameters key_hash, method and header.
func parseRequestDetails(query url.Values) (r api.RequestDetails, err error) {
	if text := query.Get("key_hash"); query.Has("key_hash") {
		if r.KeyHash, err = strconv.ParseUint(text, 16, 64); err != nil || len(text) != 16 { // the error omits text, which may be the key itself
			return r, &mesh.FieldError{Field: "key_hash", Message: "must be the first 16 hexadecimal digits of the key's SHA-256"}
		}
	}
	if r.Method, r.Header, err = match.ParseRequest(query.Get("method"), query["header"]); err != nil {
		return r, &mesh.FieldError{Message: err.Error()}
	}
	return r, nil
}

// canStopServing reports whether the patch can make a serving backend stop taking new connections.
func canStopServing(p api.Patch) bool {
	return p.App != nil || p.Addr != nil || p.IP != nil || p.Port != nil || p.POP != nil || p.PHP != nil ||
		p.Healthy != nil || p.Deleted != nil || p.Draining != nil || p.HealthCheck != nil || p.TLSName != nil || p.Trust != nil
}

// withRequestField returns err. If err is about a column of the address, it names the field that
// the request has instead: Addr, IP or Port. isNew is true if the patch creates a backend.
func withRequestField(p api.Patch, err error, isNew bool) error {
	fe, ok := errors.AsType[*mesh.FieldError](err)
	if !ok || fe.Field != "wg_ip" && fe.Field != "ip" && fe.Field != "port" {
		return err
	}
	switch {
	case p.Addr != nil:
		return &mesh.FieldError{Field: "addr", Message: fe.Message}
	case fe.Field == "port" || fe.Field == "ip": // from the request or the existing row
		return fe
	case p.IP == nil && p.Port == nil && isNew:
		return &mesh.FieldError{Field: "addr", Message: "is missing; give the backend's address as ip:port, such as 10.50.1.1:8080, or in the fields ip and port"}
	case p.IP == nil && isNew:
		return &mesh.FieldError{Field: "ip", Message: "is missing; give the backend's IP address, such as 10.50.1.1"}
	}
	return &mesh.FieldError{Field: "ip", Message: fe.Message}
}
