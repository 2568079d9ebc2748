package api

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/rs/zerolog"
)

type warnedPOP struct{ POP }

func (warnedPOP) Status(context.Context) (Status, error) {
	return Status{
		Warnings: []Warning{{Text: "/jane in the last 9 s", PathlessText: "in the last 9 s", Command: "requests --path /jane", PathlessCommand: "requests"}},
		Advice:   []Warning{{Text: "visitors still ask for /jane", PathlessText: "visitors still ask"}},
	}, nil
}

func TestRoleReadSeesNoPathInWarnings(t *testing.T) {
	st, _ := warnedPOP{}.Status(t.Context())
	state, _ := json.Marshal(AppWarning{Warning: st.Warnings[0]})
	for _, path := range []string{"/api/v1/status", "/api/v1/watch"} {
		for _, token := range []string{RoleRead, RoleAdmin, "settings"} {
			feed := &fakeStream{events: []Event{{Type: "change", Kind: "warning", State: state}, {Type: "end"}}}
			s := New(Config{Token: "settings", Tokens: roleTokens{}, Watches: feed, Metrics: http.NotFoundHandler()}, warnedPOP{}, zerolog.Nop())
			w, r := &deadlineRecorder{ResponseRecorder: httptest.NewRecorder()}, httptest.NewRequest(http.MethodGet, path, nil)
			r.Header.Set("Authorization", "Bearer "+token)
			s.handler().ServeHTTP(w, r)
			if got := w.Body.String(); !strings.Contains(got, "in the last 9 s") || strings.Contains(got, "jane") == (token == RoleRead) {
				t.Errorf("%s with the token %s: %s", path, token, got)
			}
		}
	}
}
