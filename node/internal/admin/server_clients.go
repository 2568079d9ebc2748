package admin

import (
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/wire"
	"github.com/edgeproxy/edgeproxy/mesh"
)

func (s *Server) clients(w http.ResponseWriter, r *http.Request) {
	query, err := parseParameters(r, "client", "app", "backend", "by", "pop", "check", "limit")
	q := api.ConnectionQuery{Client: query.Get("client"), App: query.Get("app"), Backend: query.Get("backend")}
	for name, values := range map[string][]string{"by": {"client", "pop"}, "pop": {"all"}, "check": {"now"}} {
		if text := query.Get(name); err == nil && text != "" && !slices.Contains(values, text) {
			err = &mesh.FieldError{Field: name, Message: "this URL parameter has the invalid value " + strconv.Quote(text) + ": use " + strings.Join(values, " or ") + ", or omit the parameter"}
		}
	}
	q.ByClient, q.ByPOP, q.AllPOPs, q.Check = query.Get("by") == "client", query.Get("by") == "pop", query.Get("pop") != "", query.Get("check") != ""
	if err == nil && q.ByPOP && q.Backend == "" {
		err = &mesh.FieldError{Field: "backend", Message: "this URL parameter is required with by=pop: add backend=ID"}
	}
	if err == nil {
		q.Limit, err = parseLimit(query)
	}
	var list api.Connections
	if err == nil {
		list, err = s.running.Parts.Connections.List(r.Context(), q)
	}
	s.respond(w, http.StatusOK, list, err)
}

func (s *Server) endClients(w http.ResponseWriter, r *http.Request) {
	q, err := decode[api.ConnectionQuery](http.MaxBytesReader(w, r.Body, maxBody))
	if err == nil && q.Client == "" && q.App == "" && q.Backend == "" {
		err = &mesh.FieldError{Field: "client", Message: "no connections are selected: set the field client, app or backend; the client 0.0.0.0/0 matches all IPv4 clients"}
	}
	var ended api.Ended
	if err == nil {
		ended, err = s.running.Parts.Connections.End(r.Context(), q)
	}
	if err == nil {
		s.log.Info().Str("client", q.Client).Str("app", q.App).Str("backend", q.Backend).Int("ended", ended.Ended).Msg("client connections closed through the admin API")
	}
	s.respond(w, http.StatusOK, ended, err)
}

func (s *Server) setClientRule(r *http.Request, rule api.ClientRule) (api.ClientRule, error) {
	rule, err := s.running.SetClientRule(r.Context(), rule)
	if err == nil {
		s.log.Info().Str("rule", rule.ID).Str("action", rule.Action).Str("by", rule.By).Msg("client rule set through the admin API")
	}
	return rule, err
}

func (s *Server) deleteClientRule(w http.ResponseWriter, r *http.Request) {
	id, sendEffects := r.PathValue("id"), s.watchEffects(w)
	err := s.running.DeleteRule(r.Context(), s.running.Parts.ClientRules, id, isForced(r))
	if err == nil {
		sendEffects()
		s.log.Info().Str("rule", id).Msg("client rule removed through the admin API")
	}
	s.respondNoContent(w, err)
}

func (s *Server) limitedClients(w http.ResponseWriter, r *http.Request) {
	query, err := parseParameters(r, "client", "app", "limit")
	q := api.ConnectionQuery{Client: query.Get("client"), App: query.Get("app")}
	if err == nil {
		q.Limit, err = parseLimit(query)
	}
	var list api.LimitedClients
	if err == nil {
		list, err = s.running.Parts.RateLimits.Limited(q)
	}
	s.respond(w, http.StatusOK, list, err)
}

func (s *Server) unbanClient(r *http.Request, q api.UnbanRequest) (api.Unbanned, error) {
	result, err := s.running.Parts.RateLimits.Unban(q.Client)
	if err == nil {
		s.log.Info().Str("client", q.Client).Int("bans", result.Bans).Msg("client unbanned through the admin API")
	}
	return result, err
}

func (s *Server) clientRules(w http.ResponseWriter, _ *http.Request) {
	writeJSON(w, http.StatusOK, wire.OrEmpty(s.running.Parts.ClientRules.List()))
}
