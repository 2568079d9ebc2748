package admin

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/gossip/questions"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/meshwide"
	"github.com/rs/zerolog"
)

// The app has no rows and the parameter is invalid, so a permitted request ends with status 400 or 404.
func TestDeployTokenMayOnlyReleaseAndPurgeItsApp(t *testing.T) {
	permitted := []string{"GET /api/v1/apps/{app}/release", "PUT /api/v1/apps/{app}/release", "GET /api/v1/apps/{app}/release/backend",
		"GET /api/v1/apps/{app}/release/requests", "POST /api/v1/cache/purge"}
	wildcard := regexp.MustCompile(`\{[a-z]+\}`)
	for name, c := range map[string]struct{ ofToken, ofRequest string }{
		"its own app": {"web", "web"}, "another app": {"web", "shop"}, "a row whose app is NULL": {"", "web"},
	} {
		s, snap := newTestServer(ServerConfig{Token: "settings"}, nil), mesh.NewSnapshot(mesh.POP{}, mesh.Rows{}, nil)
		snap.Tokens = []mesh.Token{{Name: "ci", Hash: hashToken("secret"), Role: api.RoleDeploy, App: c.ofToken}}
		s.running.router.Update(snap, time.Now())
		s.running.Parts.Purges = meshwide.NewPurges(meshwide.PurgesConfig{Snapshot: s.running.router.Snapshot}, questions.New(nil), zerolog.Nop())
		handler := s.handler()
		for _, e := range s.endpoints() {
			method, path, _ := strings.Cut(wildcard.ReplaceAllString(e.pattern, c.ofRequest), " ")
			w, r := httptest.NewRecorder(), httptest.NewRequest(method, path+"?since=never", strings.NewReader(fmt.Sprintf(`{"app": %q}`, c.ofRequest)))
			r.Header.Set("Authorization", "Bearer secret")
			r.Header.Set("Content-Type", "application/json")
			handler.ServeHTTP(w, r)
			want := []int{http.StatusForbidden}
			if c.ofToken == c.ofRequest && slices.Contains(permitted, e.pattern) {
				want = []int{http.StatusBadRequest, http.StatusNotFound}
			}
			if !slices.Contains(want, w.Code) {
				t.Errorf("%s: %s: %d %s, want %v", name, e.pattern, w.Code, w.Body, want)
			}
		}
	}
}
