package operator

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestReadToken: a read-only token is valid on all POPs and cannot change
// anything. Once it is revoked, it is invalid on all POPs, and streams that
// were opened with it end.
func TestReadToken(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.PlanMesh(t, 2, "EDGEPROXY_API_TOKEN=correct-horse-battery-staple")
	a, b := m.POPs[0], m.POPs[1]
	a.Token, b.Token = "correct-horse-battery-staple", "correct-horse-battery-staple"
	m.Start(t)
	secret := addToken(t, a, "prometheus")
	harness.Eventually(t, harness.WaitTimeout, func() error { return checkAnswer(t, b, secret, "GET /metrics", "", 200, "") })
	if code, _, errs := b.Run(t, "token", "add", "prometheus"); code != 1 || !strings.Contains(errs, "or revoke it first") {
		t.Errorf("a second token of that name: %d %s", code, errs)
	}
	for request, want := range map[string]int{
		"GET /api/v1/status": 200, "GET /api/v1/backends": 200, "GET /api/v1/explain?client=8.8.8.8": 200, "GET /api/v1/hour": 200,
		"GET /api/v1/backup": 403, "GET /api/v1/query?sql=SELECT+1": 403, "GET /api/v1/tokens": 403, "GET /api/v1/keys": 403, "GET /debug/pprof/heap": 403,
		"POST /api/v1/backends": 403, "DELETE /api/v1/backends/x": 403, "POST /api/v1/leave": 403, "GET /nothing": 403,
	} {
		if err := checkAnswer(t, b, secret, request, "", want, ""); err != nil {
			t.Error(err)
		}
	}
	if out := a.SQL(t, "SELECT * FROM tokens"); strings.Contains(out, secret) || !strings.Contains(out, "prometheus") {
		t.Errorf("the table has %s", out)
	}
	stream := watchWith(t, b, secret)
	a.MustRun(t, "token", "revoke", "prometheus")
	harness.Eventually(t, harness.WaitTimeout, func() error { return checkAnswer(t, b, secret, "GET /metrics", "", 401, "") })
	b.MustRun(t, "backend", "add", "later", "--region", "us", "--addr", "127.0.0.1:9")
	rest, err := io.ReadAll(stream) // the POP ends it
	if err != nil || strings.Contains(string(rest), "later") || !strings.Contains(string(rest), "the token was revoked") {
		t.Errorf("after the token was revoked its stream had %s, %v", rest, err)
	}
}

// watchWith opens the stream of changes at a POP with a token. It brings
// changes from now on, and ends with the test or after a minute.
func watchWith(t *testing.T, p *harness.POP, token string) io.Reader {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+p.API+"/api/v1/watch?from=now", nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Authorization", "Bearer "+token)
	answer, err := http.DefaultClient.Do(req)
	if err != nil || answer.StatusCode != http.StatusOK {
		t.Fatal(answer, err)
	}
	t.Cleanup(func() { answer.Body.Close() })
	return answer.Body
}
