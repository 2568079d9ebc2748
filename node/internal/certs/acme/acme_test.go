package acme

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/mholt/acmez/v3/acme"
)

// TestExplain: each refusal of an authority names the remedy.
func TestExplain(t *testing.T) {
	for kind, want := range map[string]string{
		"dns": "point the name's DNS record at the POPs", "connection": "open ports 80", "caa": "CAA record", "rateLimited": "rate limit is reached", "rejectedIdentifier": "another host name", "somethingNew": "what the authority says",
	} {
		err := acme.Problem{Type: "urn:ietf:params:acme:error:" + kind, Detail: "what the authority says.", Resource: acme.Authorization{Identifier: acme.Identifier{Value: "www.example.com"}}}
		if got := explain(err); !strings.Contains(got, want) || !strings.Contains(got, "www.example.com: what the authority says") {
			t.Errorf("%s: %s", kind, got)
		}
	}
	paused := acme.Problem{Type: acme.ProblemTypeRateLimited, Detail: "Please visit: https://ca.example/sfe/v1/unpause?jwt=a.b"}
	if got := explain(paused); !strings.HasSuffix(got, "a.b; "+unpauseRemedy) {
		t.Errorf("paused: %s", got)
	}
	_, err := http.Get("https://127.0.0.1:1/dir")
	if got := explain(err); !strings.Contains(got, "connection refused") || !strings.HasSuffix(got, "https://127.0.0.1:1") {
		t.Errorf("no network: %s", got)
	}
}

// TestHTTP: port 80 answers the authority and leads everybody else to https.
func TestHTTP(t *testing.T) {
	m, pops := newMesh(t, "")
	m.certs["x"] = mesh.Cert{Names: m.names, Challenges: []mesh.Challenge{{Type: "http-01", Name: "www.example.com", Token: "abc", Proof: "abc.def"}}}
	for _, test := range []struct {
		method, host, path string
		status             int
		answer             string
	}{
		{"GET", "www.example.com", "/.well-known/acme-challenge/abc", 200, "abc.def"},
		{"GET", "www.example.com", "/.well-known/acme-challenge/other", 301, "https://www.example.com/.well-known/acme-challenge/other"},
		{"GET", "www.example.com:80", "/a?b=c%20d", 301, "https://www.example.com/a?b=c%20d"},
		{"POST", "www.example.com", "/a", 308, "https://www.example.com/a"},
		{"GET", "[2001:db8::1]:80", "/", 301, "https://[2001:db8::1]/"},
		{"GET", "evil.example/@", "/", 400, ""},
		{"GET", "", "/", 400, ""},
		{"GET", "www.example.com", "//evil.example/", 301, "https://www.example.com//evil.example/"},
	} {
		r := httptest.NewRequest(test.method, "http://x/", nil)
		r.Host = test.host
		r.URL.Path, r.URL.RawQuery, _ = strings.Cut(test.path, "?")
		w := httptest.NewRecorder()
		pops["b"].ServeHTTP(w, r)
		got := w.Header().Get("Location")
		if test.status == 200 {
			got = w.Body.String()
		}
		if w.Code != test.status || got != test.answer {
			t.Errorf("%s %s%s: %d %q, want %d %q", test.method, test.host, test.path, w.Code, got, test.status, test.answer)
		}
	}
}
