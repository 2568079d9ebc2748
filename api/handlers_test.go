package api

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
)

// serveRequest returns the response of a server for pop to one request.
func serveRequest(t *testing.T, pop POP, method, target, body string) *httptest.ResponseRecorder {
	t.Helper()
	cfg := Config{Ready: func() []string { return nil }, Metrics: http.NotFoundHandler(), Queries: fixedQueries("[]")}
	rec := httptest.NewRecorder()
	asOwner(cfg, pop).ServeHTTP(rec, httptest.NewRequest(method, target, strings.NewReader(body)))
	return rec
}

func TestService(t *testing.T) {
	pop := &fakePOP{services: map[string]Service{"web/1": {App: "web/1", HardLimit: 7}, "b": {App: "b"}}}
	rec := serveRequest(t, pop, http.MethodGet, "/api/v1/services/web%2F1", "")
	var s Service
	if err := json.Unmarshal(rec.Body.Bytes(), &s); rec.Code != http.StatusOK || err != nil || s.App != "web/1" || s.HardLimit != 7 {
		t.Errorf("%d %s, %v", rec.Code, rec.Body, err)
	}
	rec = serveRequest(t, pop, http.MethodGet, "/api/v1/services/none", "")
	if rec.Code != http.StatusNotFound || !strings.Contains(rec.Body.String(), "no such service: none") {
		t.Errorf("%d %s, want 404 and the name", rec.Code, rec.Body)
	}
}

// The error about a heartbeat that is too long names the limit.
func TestLongHeartbeat(t *testing.T) {
	rec := serveRequest(t, &fakePOP{}, http.MethodPost, "/api/v1/heartbeat/a", strings.Repeat(" ", 5000))
	if rec.Code != http.StatusRequestEntityTooLarge || !strings.Contains(rec.Body.String(), "longer than 4096 bytes") {
		t.Errorf("%d %s, want 413 and the limit", rec.Code, rec.Body)
	}
}

// If the client disconnects before the end of the body, the error does not say that the body is too
// long.
func TestIncompleteBody(t *testing.T) {
	handler := asOwner(Config{Metrics: http.NotFoundHandler(), Queries: fixedQueries("[]")}, &fakePOP{})
	for _, target := range []string{"/api/v1/query", "/api/v1/heartbeat/a", "/api/v1/backends"} {
		rec := httptest.NewRecorder()
		handler.ServeHTTP(rec, httptest.NewRequest(http.MethodPost, target, iotest.ErrReader(io.ErrUnexpectedEOF)))
		if text := rec.Body.String(); rec.Code != http.StatusBadRequest || !strings.Contains(text, "unexpected EOF") || strings.Contains(text, "longer than") {
			t.Errorf("%s: %d %s, want 400 and the reason", target, rec.Code, text)
		}
	}
}

// The API rejects unknown and invalid parameters instead of ignoring them.
func TestParameters(t *testing.T) {
	pop := &fakePOP{backends: map[string]Backend{
		"a": {ID: "a", App: "shop", Region: "sa"}, "b": {ID: "b", App: "shop", Region: "us"}, "c": {ID: "c", App: "web", Region: "us"},
	}}
	for query, want := range map[string]string{
		"": "a b c", "?app=shop": "a b", "?region=US": "b c", "?app=shop&region=us": "b", "?app=none": "", "?app=&region=": "a b c",
	} {
		rec := serveRequest(t, pop, http.MethodGet, "/api/v1/backends"+query, "")
		var l BackendList
		err := json.Unmarshal(rec.Body.Bytes(), &l)
		var ids []string
		for _, b := range l.Backends {
			ids = append(ids, b.ID)
		}
		slices.Sort(ids)
		if got := strings.Join(ids, " "); err != nil || got != want || l.Total != len(ids) || l.Backends == nil {
			t.Errorf("%q: %q of %d, %v; want %q", query, got, l.Total, err, want)
		}
	}
	for _, c := range []struct{ method, target, field string }{
		{"GET", "/api/v1/backends?apps=shop", "apps"},
		{"GET", "/api/v1/backends?app=a;b", ""},
		{"GET", "/api/v1/explain?client=192.0.2.1&region=us", "region"},
		{"GET", "/api/v1/explain?client=192.0.2.1&key_hash=lobby", "key_hash"},
		{"GET", "/api/v1/query?sql=x&limit=5", "limit"},
		{"GET", "/api/v1/clients?limit=0", "limit"},
		{"GET", "/api/v1/history?limit=many", "limit"},
		{"POST", "/api/v1/query?sql=x", "sql"},
		{"GET", "/api/v1/watch?kinds=backend", "kinds"},
	} {
		rec := serveRequest(t, pop, c.method, c.target, "x")
		var e Error
		if err := json.Unmarshal(rec.Body.Bytes(), &e); rec.Code != http.StatusBadRequest || err != nil || e.Field != c.field || e.Error == "" {
			t.Errorf("%s %s: %d %s, want 400 and field %q", c.method, c.target, rec.Code, rec.Body, c.field)
		}
	}
	for _, target := range []string{"/api/v1/explain?client=192.0.2.1&app=shop", "/api/v1/query?sql=x"} {
		if rec := serveRequest(t, pop, http.MethodGet, target, ""); rec.Code != http.StatusOK {
			t.Errorf("%s: %d %s", target, rec.Code, rec.Body)
		}
	}
}
