package admin

import (
	"fmt"
	"net/http"
	"slices"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/wire"
)

func (s *Server) services(w http.ResponseWriter, r *http.Request) {
	services, err := s.pop.Services(r.Context())
	hideSecrets(r, services)
	s.respond(w, http.StatusOK, api.ServiceList{Services: wire.OrEmpty(services)}, err)
}

func (s *Server) service(w http.ResponseWriter, r *http.Request) {
	app := r.PathValue("app")
	services, err := s.pop.Services(r.Context())
	hideSecrets(r, services)
	i := slices.IndexFunc(services, func(v api.Service) bool { return v.App == app })
	switch {
	case err == nil && i < 0:
		s.respond(w, 0, nil, api.NotFound("service", app))
	case err != nil:
		s.respond(w, 0, nil, err)
	default:
		s.respond(w, http.StatusOK, services[i], nil)
	}
}

func (s *Server) setService(w http.ResponseWriter, r *http.Request) {
	set, err := decodePatch[api.ServicePatch](w, r)
	if err != nil {
		s.respond(w, 0, nil, err)
		return
	}
	v, err := s.pop.SetService(r.Context(), r.PathValue("app"), set)
	if err == nil {
		s.log.Info().Str("app", v.App).Msg("service changed through the admin API")
	}
	s.respond(w, http.StatusOK, v, err)
}

func (s *Server) deleteService(w http.ResponseWriter, r *http.Request) {
	app, sendEffects := r.PathValue("app"), s.watchEffects(w)
	if err := s.pop.DeleteService(r.Context(), app, isForced(r)); err != nil {
		s.respond(w, 0, nil, err)
		return
	}
	s.log.Info().Str("app", app).Msg("service removed through the admin API")
	sendEffects()
	w.WriteHeader(http.StatusNoContent)
}

func (s *Server) accept(w http.ResponseWriter, r *http.Request) {
	accepted, err := s.running.Parts.Keeper.Accept(r.Context(), r.PathValue("app"))
	s.respond(w, http.StatusOK, accepted, err)
}

func (s *Server) deleteApp(w http.ResponseWriter, r *http.Request) {
	app, sendEffects := r.PathValue("app"), s.watchEffects(w)
	deleted, err := s.pop.DeleteApp(r.Context(), app)
	if err == nil {
		s.log.Info().Str("app", app).Int("backends", len(deleted.Backends)).Msg("app removed through the admin API")
		sendEffects()
	}
	s.respond(w, http.StatusOK, api.DeletedApp{Backends: wire.OrEmpty(deleted.Backends), Unserved: wire.OrEmpty(deleted.Unserved)}, err)
}

func (s *Server) purge(w http.ResponseWriter, r *http.Request) {
	p, err := decode[api.Purge](http.MaxBytesReader(w, r.Body, maxBody))
	t, _ := r.Context().Value(tokenKey{}).(api.Token)
	isForOneApp := t.Role == api.RoleDeploy || t.Role == api.RolePurge && t.App != ""
	if err == nil && isForOneApp && t.App != p.App {
		err = forbiddenError(fmt.Sprintf("this token is for purges of the app %s, not of %.80q", t.App, p.App))
	}
	var result api.Purged
	if err == nil {
		result, err = s.running.Parts.Purges.Purge(r.Context(), p)
	}
	if err == nil {
		s.log.Info().Str("app", p.App).Strs("prefixes", p.Prefixes).Strs("tags", p.Tags).Str("token", t.Name).Msg("cache purged through the admin API")
	}
	s.respond(w, http.StatusOK, result, err)
}
