package api

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
)

// seesPaths reports whether the token of a request may see the paths of visitors.
func seesPaths(ctx context.Context) bool {
	t, _ := ctx.Value(tokenKey{}).(Token)
	return t.Role != RoleRead
}

func (w *Warning) hidePaths(ctx context.Context) {
	if !seesPaths(ctx) {
		w.Text, w.Command = cmp.Or(w.PathlessText, w.Text), cmp.Or(w.PathlessCommand, w.Command)
	}
}

func (e *Event) hidePaths(ctx context.Context) {
	if e.Kind != "warning" || seesPaths(ctx) {
		return
	}
	if w := new(AppWarning); json.Unmarshal(e.State, w) == nil {
		w.hidePaths(ctx)
		e.State, _ = json.Marshal(w) // it was JSON before
	}
}

func (s *Server) status(w http.ResponseWriter, r *http.Request) {
	if r.URL.Query().Get("only") == "node" {
		writeJSON(w, http.StatusOK, map[string]string{"node": s.cfg.Node})
		return
	}
	st, err := s.pop.Status(r.Context())
	for _, list := range [][]Warning{st.Warnings, st.Advice} {
		for i := range list {
			list[i].hidePaths(r.Context())
		}
	}
	s.respond(w, http.StatusOK, st, err)
}
