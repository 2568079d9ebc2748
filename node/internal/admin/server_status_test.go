package admin

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
)

type warnedPOP struct{ api.POP }

func (warnedPOP) Status(context.Context) (api.Status, error) {
	return api.Status{
		Warnings: []api.Warning{{Text: "/jane in the last 9 s", PathlessText: "in the last 9 s", Command: "requests --path /jane", PathlessCommand: "requests"}},
		Advice:   []api.Warning{{Text: "visitors still ask for /jane", PathlessText: "visitors still ask"}},
	}, nil
}

func TestRoleReadSeesNoPathInWarnings(t *testing.T) {
	st, _ := warnedPOP{}.Status(t.Context())
	for _, path := range []string{"/api/v1/status", "/api/v1/watch"} {
		for _, token := range []string{api.RoleRead, api.RoleAdmin, "settings"} {
			s := newTestServer(ServerConfig{Token: "settings"}, warnedPOP{})
			s.running.Parts.Feed.SetWarnings([]api.AppWarning{{Warning: st.Warnings[0]}}, time.Now())
			s.stop() // a stream ends after the events that it has
			w, r := &deadlineRecorder{ResponseRecorder: httptest.NewRecorder()}, httptest.NewRequest(http.MethodGet, path, nil)
			r.Header.Set("Authorization", "Bearer "+token)
			s.handler().ServeHTTP(w, r)
			if got := w.Body.String(); !strings.Contains(got, "in the last 9 s") || strings.Contains(got, "jane") == (token == api.RoleRead) {
				t.Errorf("%s with the token %s: %s", path, token, got)
			}
		}
	}
}
