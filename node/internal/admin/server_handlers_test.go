package admin

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf8"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/history"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// serveRequest returns the response of a server for pop to one request.
func serveRequest(t *testing.T, pop api.POP, method, target, body string) *httptest.ResponseRecorder {
	t.Helper()
	cfg := ServerConfig{Ready: func() []string { return nil }, Query: fixedQueries("[]").Query}
	rec := httptest.NewRecorder()
	asOwner(cfg, pop).ServeHTTP(rec, httptest.NewRequest(method, target, strings.NewReader(body)))
	return rec
}

func TestService(t *testing.T) {
	pop := &fakePOP{services: map[string]api.Service{"web/1": {App: "web/1", HardLimit: 7}, "b": {App: "b"}}}
	rec := serveRequest(t, pop, http.MethodGet, "/api/v1/services/web%2F1", "")
	var s api.Service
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
	handler := asOwner(ServerConfig{Query: fixedQueries("[]").Query}, &fakePOP{})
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
	pop := &fakePOP{backends: map[string]api.Backend{
		"a": {ID: "a", App: "shop", Region: "sa"}, "b": {ID: "b", App: "shop", Region: "us"}, "c": {ID: "c", App: "web", Region: "us"},
	}}
	for query, want := range map[string]string{
		"": "a b c", "?app=shop": "a b", "?region=US": "b c", "?app=shop&region=us": "b", "?app=none": "", "?app=&region=": "a b c",
	} {
		rec := serveRequest(t, pop, http.MethodGet, "/api/v1/backends"+query, "")
		var l api.BackendList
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
		var e api.Error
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

// The client can list, set and delete services, with a name that needs escaping.
func TestServices(t *testing.T) {
	ctx := t.Context()
	pop, err := api.Dial(startAPI(t, ServerConfig{Token: "s3cret"}, &fakePOP{services: map[string]api.Service{}}), "s3cret")
	if err != nil {
		t.Fatal(err)
	}
	defer pop.Close()
	if services, err := pop.Services(ctx); err != nil || services == nil || len(services) != 0 {
		t.Errorf("%#v, %v; want an empty list", services, err)
	}
	const app = "web/é?#"
	check := "http path=/health"
	if s, err := pop.SetService(ctx, app, api.ServicePatch{HealthCheck: &check}); err != nil || s.App != app || s.HealthCheck != check {
		t.Errorf("%+v, %v", s, err)
	}
	if services, err := pop.Services(ctx); err != nil || len(services) != 1 || services[0].App != app {
		t.Errorf("%+v, %v", services, err)
	}
	bad := "icmp"
	if _, err := pop.SetService(ctx, app, api.ServicePatch{HealthCheck: &bad}); !errors.As(err, new(*mesh.FieldError)) {
		t.Errorf("a bad check: %v", err)
	}
	for _, name := range []string{"", ".", ".."} {
		if err := pop.DeleteService(ctx, name, false); !errors.As(err, new(*mesh.FieldError)) {
			t.Errorf("%q: %v", name, err)
		}
	}
	if err := pop.DeleteService(ctx, app, false); err != nil {
		t.Error(err)
	}
	if err := pop.DeleteService(ctx, app, false); !errors.Is(err, api.ErrNotFound) || !strings.Contains(err.Error(), "no such service: "+app) {
		t.Errorf("removed twice: %v", err)
	}
}

// The user of the command line is the author of a change. A long name is cut between two characters.
func TestAuthor(t *testing.T) {
	for _, user := range []string{"ann@laptop", strings.Repeat("x", 128), "x" + strings.Repeat("é", 100)} {
		r := httptest.NewRequest(http.MethodPost, "/", nil)
		r.Header.Set(api.HeaderUser, user)
		a, _ := history.AuthorOf(withAuthor(r, "").Context())
		if len(user) <= 128 && a.Name != user || a.Name == "" || len(a.Name) > 128 || !utf8.ValidString(a.Name) || a.Via != history.ViaCLI {
			t.Errorf("%q became %q via %s", user, a.Name, a.Via)
		}
	}
}

// An error about the address names the field that the request has, not the column of the database.
func TestWithRequestField(t *testing.T) {
	addr, ip, port := new("0.0.0.0:80"), new("0.0.0.0"), new(int64(70000))
	for _, c := range []struct {
		set         api.Patch
		column      string
		isNew       bool
		wantField   string
		wantMissing bool
	}{
		{api.Patch{}, "wg_ip", true, "addr", true},
		{api.Patch{Port: port}, "wg_ip", true, "ip", true},
		{api.Patch{Port: port}, "ip", true, "ip", false}, // the address in the existing row is not allowed
		{api.Patch{}, "ip", true, "ip", false},
		{api.Patch{Port: port}, "wg_ip", false, "ip", false}, // the address in the existing row is invalid
		{api.Patch{IP: ip}, "wg_ip", true, "ip", false},
		{api.Patch{IP: ip}, "port", true, "port", false},
		{api.Patch{Addr: addr}, "wg_ip", true, "addr", false},
		{api.Patch{Addr: addr}, "port", false, "addr", false},
		{api.Patch{Addr: addr}, "weight", true, "weight", false},
	} {
		fe, ok := errors.AsType[*mesh.FieldError](withRequestField(c.set, &mesh.FieldError{Field: c.column, Message: "why"}, c.isNew))
		if !ok || fe.Field != c.wantField || strings.HasPrefix(fe.Message, "is missing") != c.wantMissing {
			t.Errorf("%+v: %v; want field %s, missing %v", c, fe, c.wantField, c.wantMissing)
		}
	}
	if err := withRequestField(api.Patch{}, api.ErrExists, true); err != api.ErrExists {
		t.Errorf("another error became %v", err)
	}
}

// After a patch that can stop a serving backend, the API looks for lost backends to warn about.
func TestCanStopServing(t *testing.T) {
	for body, want := range map[string]bool{
		`{"draining":true}`: true, `{"health_check":"tcp"}`: true, `{"pop":"us-1"}`: true, `{"pop":""}`: true,
		`{}`: false, `{"weight":5}`: false, `{"country":"BR"}`: false,
	} {
		p, err := decode[api.Patch](strings.NewReader(body))
		if got := canStopServing(p); err != nil || got != want {
			t.Errorf("%s: %v, %v; want %v", body, got, err, want)
		}
	}
}
