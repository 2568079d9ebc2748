package admin

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
)

var dryRunQueries = []string{
	"dry_run=true", "dry_run=1", "dry_run=True", "dry_run=yes", "dry_run", "dry_run=", "dry-run=true", "dryRun=All", "DRY_RUN=true",
	"dry%5Frun=true", "dry_run=%", "force=true;dry_run=true", "dry_run=false&dry_run=true", "dry_run=true&dry_run=false",
}

// The server has no POP, so a handler that tries to write panics.
func TestEveryWriteRefusesADryRun(t *testing.T) {
	s := newTestServer(ServerConfig{}, nil)
	handler := asOwner(ServerConfig{}, nil)
	for _, e := range s.endpoints() {
		method, path, _ := strings.Cut(e.pattern, " ")
		if method == http.MethodGet || path == "/api/v1/apply" || path == "/api/v1/query" || path == "/api/v1/confirm" {
			continue
		}
		check := func(query, body string) {
			rec := httptest.NewRecorder()
			handler.ServeHTTP(rec, httptest.NewRequest(method, path+"?"+query, strings.NewReader(body)))
			if rec.Code != http.StatusBadRequest || !strings.Contains(rec.Body.String(), "has no dry run") {
				t.Errorf("%s?%s with the body %q: %d %s", e.pattern, query, body, rec.Code, rec.Body)
			}
		}
		for _, query := range dryRunQueries {
			check(query, "{}")
		}
		for _, body := range []string{`{"dry_run":true}`, `{"force":true, "dryRun": ["All"]}`, "dry_run=true", `{dry_run:true}`, `{"dry_run": True}`} {
			check("", body)
		}
	}
}

func TestRequestsThatNeedNoDryRunPass(t *testing.T) {
	for _, c := range []struct{ method, target, body string }{
		{"GET", "services/shop?dry_run=true", ""},
		{"POST", "query", "SELECT 1&dry_run"},
		{"DELETE", "services/shop?dry_run=false", ""},
		{"DELETE", "services/shop?dryRun=0&reason=dry_run", "ignored"},
		{"DELETE", "services/shop", `{"dry_run": false}`},
		{"PATCH", "services/shop", `{"health_check":"http path=/?a&dry_run=true"}`},
	} {
		pop := &fakePOP{services: map[string]api.Service{"shop": {App: "shop"}}}
		rec := serveRequest(t, pop, c.method, "/api/v1/"+c.target, c.body)
		if rec.Code >= 300 || c.method == "DELETE" && len(pop.services) > 0 {
			t.Errorf("%v: %d %s", c, rec.Code, rec.Body)
		}
	}
}

// recordedFile records whether Apply would have written.
type recordedFile struct {
	api.POP
	written bool
}

func (f *recordedFile) Apply(_ context.Context, _ []byte, opts api.ApplyOptions) (api.Applied, error) {
	f.written = !opts.DryRun
	return api.Applied{}, nil
}

func TestApplyObeysOrRefusesADryRun(t *testing.T) {
	for _, query := range append([]string{"dry_run=false"}, dryRunQueries...) {
		file, rec := &recordedFile{}, httptest.NewRecorder()
		asOwner(ServerConfig{}, file).ServeHTTP(rec, httptest.NewRequest("POST", "/api/v1/apply?"+query, nil))
		if file.written != (query == "dry_run=false") || query == "dry_run=true" && rec.Code != http.StatusOK {
			t.Errorf("%s: written %v, %d %s", query, file.written, rec.Code, rec.Body)
		}
	}
}
