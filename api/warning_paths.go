package api

import (
	"context"
	"encoding/json"
	"net/http"
	"regexp"
)

var pathInText, pathFlag = regexp.MustCompile(` /[^ ,]+`), regexp.MustCompile(` --path \S+`)

// hidePaths removes the paths of visitors from a warning if the token has the role RoleRead, which may see none.
// It reports whether the warning can have changed.
func (w *Warning) hidePaths(ctx context.Context) bool {
	if t, _ := ctx.Value(tokenKey{}).(Token); t.Role != RoleRead || w.Help != "clients-fail" && w.Help != "pages-not-served" {
		return false
	}
	w.Text, w.Command = pathInText.ReplaceAllString(w.Text, " /…"), pathFlag.ReplaceAllString(w.Command, "")
	return true
}

// hidePaths is Warning.hidePaths for an event of any kind.
func (e *Event) hidePaths(ctx context.Context) {
	var w AppWarning
	if e.Kind == "warning" && json.Unmarshal(e.State, &w) == nil && w.hidePaths(ctx) {
		e.State, _ = json.Marshal(w) // it was JSON before
	}
}

func (s *Server) status(w http.ResponseWriter, r *http.Request) {
	st, err := s.pop.Status(r.Context())
	for _, list := range [][]Warning{st.Warnings, st.Advice} {
		for i := range list {
			list[i].hidePaths(r.Context())
		}
	}
	s.respond(w, http.StatusOK, st, err)
}
