package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/requestlog"
)

// ready responds with status 200 if the POP is ready, otherwise with 503.
func (s *Server) ready(w http.ResponseWriter, _ *http.Request) {
	reasons := s.cfg.Ready()
	code := http.StatusOK
	if len(reasons) > 0 {
		code = http.StatusServiceUnavailable
	}
	writeJSON(w, code, api.Readiness{Ready: len(reasons) == 0, Reasons: append([]string{}, reasons...)})
}

func (s *Server) addAlert(r *http.Request, a api.Alert) (api.Alert, error) {
	return s.running.Parts.Alerts.AddAlert(r.Context(), a)
}

func (s *Server) hour(w http.ResponseWriter, _ *http.Request) {
	writeJSON(w, http.StatusOK, s.running.Parts.Connections.LastHour())
}

func (s *Server) pastWarnings(w http.ResponseWriter, r *http.Request) {
	var found api.PastWarnings
	since, err := parseWarningsSince(r)
	if err == nil {
		found, err = s.running.Parts.PastWarnings.PastWarnings(r.Context(), since)
	}
	s.respond(w, http.StatusOK, found, err)
}

func parseWarningsSince(r *http.Request) (since time.Time, _ error) {
	query, err := parseParameters(r, "since")
	if err != nil {
		return since, err
	}
	if err := requestlog.ParseTime(&since, cmp.Or(query.Get("since"), "24h"), time.Now()); err != nil {
		return since, &mesh.FieldError{Field: "since", Message: "give " + err.Error()}
	}
	if time.Until(since) > requestlog.Around {
		return since, &mesh.FieldError{Field: "since", Message: "is in the future"}
	}
	return since, nil
}

func (s *Server) requests(w http.ResponseWriter, r *http.Request) {
	q, err := parseRequestQuery(r)
	if errors.Is(err, api.ErrToken) {
		writeUnauthorized(w, "")
		return
	}
	var found api.Requests
	if err == nil {
		found, err = s.running.Parts.Connections.Requests(r.Context(), q)
	}
	s.respond(w, http.StatusOK, found, err)
}

// parseRequestQuery returns the query in the URL, if the token permits it.
func parseRequestQuery(r *http.Request) (*requestlog.Query, error) {
	values, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, &mesh.FieldError{Message: "invalid URL parameters: " + err.Error()}
	}
	q, err := requestlog.ParseQuery(values, time.Now())
	if t, _ := r.Context().Value(tokenKey{}).(api.Token); err == nil && t.Role == api.RoleRead && q.IsPersonal() {
		if t == anonymous {
			return nil, api.ErrToken
		}
		return nil, forbiddenError(fmt.Sprintf("the token %s has the role read, which allows only sums by status, backend, time or country, and no filter "+
			"by ID, host, path or client: use a token with the role requests or admin", t.Name))
	}
	return q, err
}

func (s *Server) traffic(w http.ResponseWriter, r *http.Request) {
	writeJSON(w, http.StatusOK, s.running.Parts.Connections.Traffic(r.Context()))
}

// seesPaths reports whether the token of a request may see the paths of visitors.
func seesPaths(ctx context.Context) bool {
	t, _ := ctx.Value(tokenKey{}).(api.Token)
	return t.Role != api.RoleRead
}

func hidePaths(ctx context.Context, w *api.Warning) {
	if !seesPaths(ctx) {
		w.Text, w.Command = cmp.Or(w.PathlessText, w.Text), cmp.Or(w.PathlessCommand, w.Command)
	}
}

func hideEventPaths(ctx context.Context, e *api.Event) {
	if e.Kind != "warning" || seesPaths(ctx) {
		return
	}
	if w := new(api.AppWarning); json.Unmarshal(e.State, w) == nil {
		hidePaths(ctx, &w.Warning)
		e.State, _ = json.Marshal(w) // it was JSON before
	}
}

func (s *Server) status(w http.ResponseWriter, r *http.Request) {
	if r.URL.Query().Get("only") == "node" {
		writeJSON(w, http.StatusOK, map[string]string{"node": s.cfg.Node})
		return
	}
	st, err := s.pop.Status(r.Context())
	for _, list := range [][]api.Warning{st.Warnings, st.Advice} {
		for i := range list {
			hidePaths(r.Context(), &list[i])
		}
	}
	s.respond(w, http.StatusOK, st, err)
}

func (s *Server) settings(w http.ResponseWriter, _ *http.Request) {
	writeJSON(w, http.StatusOK, s.running.Parts.Process.Settings())
}
