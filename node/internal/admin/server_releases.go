package admin

import (
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/requestlog"
)

// ofOwnApp returns a handler that refuses a token for the deploys of another app than the one in the path.
func (s *Server) ofOwnApp(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		t, _ := r.Context().Value(tokenKey{}).(api.Token)
		if app := r.PathValue("app"); t.Role == api.RoleDeploy && t.App != app {
			s.respond(w, 0, nil, forbiddenError(fmt.Sprintf("this token is for deploys of the app %s, not of %.80q", t.App, app)))
			return
		}
		next(w, r)
	}
}

func (s *Server) getRelease(w http.ResponseWriter, r *http.Request) {
	release, err := s.running.Release(r.Context(), r.PathValue("app"))
	s.respond(w, http.StatusOK, release, err)
}

func (s *Server) switchRelease(r *http.Request, change api.Switch) (api.Release, error) {
	release, err := s.running.Switch(r.Context(), r.PathValue("app"), change)
	if err == nil {
		s.log.Info().Str("app", r.PathValue("app")).Str("to", strings.Join(change.To, " ")).Bool("back", change.Back).Msg("app switched to other backends by a deploy")
	}
	return release, err
}

func (s *Server) addCopies(r *http.Request, q api.Copies) (api.Copies, error) {
	return s.running.AddCopies(r.Context(), r.PathValue("app"), q)
}

func (s *Server) removeCopies(w http.ResponseWriter, r *http.Request) {
	query, err := parseParameters(r, "id")
	if err == nil {
		err = s.running.RemoveCopies(r.Context(), r.PathValue("app"), query["id"])
	}
	s.respondNoContent(w, err)
}

func (s *Server) releaseBackend(w http.ResponseWriter, r *http.Request) {
	query, err := parseParameters(r, "id", "check")
	if err == nil && query.Has("check") && query.Get("check") != "now" {
		err = &mesh.FieldError{Field: "check", Message: "the only value is now"}
	}
	var list api.Connections
	if err == nil {
		list, err = s.running.ReleaseBackend(r.Context(), r.PathValue("app"), query.Get("id"), query.Has("check"))
	}
	s.respond(w, http.StatusOK, list, err)
}

func (s *Server) releaseRequests(w http.ResponseWriter, r *http.Request) {
	q, err := parseReleaseQuery(r)
	if older := s.running.popsWithoutDeploys(); err == nil && len(older) > 0 {
		err = fmt.Errorf("%w: POP %s runs an older version, and cannot count the requests of a release: upgrade it", api.ErrConflict, human.List(older, 5))
	}
	var sums api.Requests
	if err == nil {
		sums, err = s.running.Parts.Connections.Requests(r.Context(), q)
	}
	s.respond(w, http.StatusOK, sums, err)
}

// parseReleaseQuery returns the query for the sums of an app's own requests. The request chooses only the time.
func parseReleaseQuery(r *http.Request) (*requestlog.Query, error) {
	times, err := parseParameters(r, "since", "until")
	if err != nil {
		return nil, err
	}
	values := url.Values{"own_app": {r.PathValue("app")}, "by": {"path"}, "fold": {"true"}, "limit": {strconv.Itoa(requestlog.MaxLimit)}}
	maps.Copy(values, times)
	return requestlog.ParseQuery(values, time.Now())
}
