package operator

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// addToken makes a token at a POP and returns its secret.
func addToken(t *testing.T, p *harness.POP, args ...string) string {
	t.Helper()
	return strings.TrimSpace(p.MustRun(t, append([]string{"token", "add"}, args...)...))
}

// checkAnswer sends a request with a token. It returns an error unless the answer has this status and text.
func checkAnswer(t *testing.T, p *harness.POP, token, request, body string, code int, text string) error {
	t.Helper()
	defer func(own string) { p.Token = own }(p.Token)
	p.Token = token
	method, path, _ := strings.Cut(request, " ")
	if got := p.MustRequest(t, method, path, body); got.Code != code || !strings.Contains(got.Body, text) {
		return fmt.Errorf("%s at %s: %+v, want %d and %q", request, p.Node, got, code, text)
	}
	return nil
}

// TestTokensWithoutAPIToken: a POP without api_token limits a request by its token. With an unknown one, it may only read.
func TestTokensWithoutAPIToken(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.NewPOP(t)
	p.Start(t)
	reader, revoked, replaced := addToken(t, p, "grafana"), addToken(t, p, "ben", "--role", "admin"), addToken(t, p, "ci", "--role", "admin")
	p.MustRun(t, "token", "revoke", "ben")
	p.MustRun(t, "token", "revoke", "ci")
	admin := addToken(t, p, "ci", "--role", "admin")
	const request, rule = "POST /api/v1/client-rules", `{"clients":"192.0.2.0/24","action":"deny"}`
	for _, err := range []error{
		checkAnswer(t, p, reader, "GET /api/v1/status", "", 200, ""),
		checkAnswer(t, p, reader, request, rule, 403, "role read"),
		checkAnswer(t, p, revoked, request, rule, 401, "the token ben was revoked at"),
		checkAnswer(t, p, replaced, request, rule, 401, "it was replaced"),
		checkAnswer(t, p, admin, request, rule, 201, `"by":"ci"`),
		checkAnswer(t, p, p.RunToken(), request, rule, 201, ""),
		checkAnswer(t, p, "the-api-token-of-another-pop", "GET /api/v1/status", "", 200, ""),
		checkAnswer(t, p, "the-api-token-of-another-pop", request, rule, 401, "token add"),
	} {
		if err != nil {
			t.Error(err)
		}
	}
	if code, _, errs := p.Run(t, "status", "--token", revoked); code != 1 || !strings.Contains(errs, "ben was revoked") {
		t.Errorf("the command exits with %d: %s", code, errs)
	}
}

// TestAgentTokenLeavesOtherApps: a registration replaces the backend at its address only if its token is
// for that backend's app. The server of another app can be registered only from its own machine.
func TestAgentTokenLeavesOtherApps(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.NewPOP(t, harness.NoHealthChecks, harness.AllowLoopback)
	p.Start(t)
	tokens := map[string]string{}
	for _, app := range []string{"queue", "shop"} {
		tokens[app] = addToken(t, p, app, "--role", "agent", "--app", app)
	}
	register := func(id, app, addr string) {
		t.Helper()
		body := fmt.Sprintf(`{"id":%q,"app":%q,"region":"eu","addr":%q}`, id, app, addr)
		if err := checkAnswer(t, p, tokens[app], "POST /api/v1/register", body, 201, ""); err != nil {
			t.Fatal(err)
		}
	}
	register("queue-1", "queue", "127.0.0.1:5672")
	register("shop-old", "shop", "192.0.2.2:80")
	register("shop-moved", "shop", "192.0.2.3:80")
	register("shop-moved", "shop", "127.0.0.1:5672")
	register("shop-new", "shop", "192.0.2.2:80")
	harness.WaitForStateOnAll(t, harness.WaitTimeout, []*harness.POP{p}, "shop-old", "expired")
	if b, err := harness.GetJSON[api.Backend](p, "backends/queue-1"); err != nil || b.State != "up" {
		t.Errorf("the backend of the other app: %+v, %v", b, err)
	}

	const refusal = `"refused: this token is only for the app `
	p.MustRun(t, "backend", "add", "staff-1", "--app", "staff", "--addr", "192.0.2.2:80")
	err := errors.Join(
		checkAnswer(t, p, tokens["queue"], "POST /api/v1/register", `{"id":"queue-2","app":"queue","addr":"192.0.2.2:80"}`, 403, refusal),
		checkAnswer(t, p, tokens["shop"], "POST /api/v1/heartbeat/shop-new", "", 403, refusal),
		checkAnswer(t, p, tokens["shop"], "POST /api/v1/heartbeat/shop-moved", "", 200, ""),
		checkAnswer(t, p, addToken(t, p, "any", "--role", "agent"), "POST /api/v1/heartbeat/shop-new", "", 200, ""))
	if err != nil {
		t.Error(err)
	}
}

// TestTokenEnds: a token is valid on all POPs until its end, also after a restart. Then its name is free.
func TestTokenEnds(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 2)
	a, b := m.POPs[0], m.POPs[1]
	const request = "GET /api/v1/status"
	short, long := addToken(t, a, "intern/1", "--for", "1s"), addToken(t, a, "audit", "--for", "30d")
	harness.Eventually(t, harness.WaitTimeout, func() error { return checkAnswer(t, b, long, request, "", 200, "") })
	harness.Eventually(t, harness.WaitTimeout, func() error { return checkAnswer(t, b, short, request, "", 401, "intern/1 expired at") })
	tokens, err := harness.GetJSON[[]api.Token](b, "tokens")
	if err != nil || tokens[0].Until.Sub(tokens[0].Created) != 30*24*time.Hour || !tokens[0].Revoked.IsZero() {
		t.Errorf("%+v, %v", tokens, err)
	}
	if list := b.MustRun(t, "token", "list"); !harness.ContainsAll(list, []string{"valid until 2", "ended 2"}) {
		t.Errorf("the list is %s", list)
	}
	if code, _, errs := b.Run(t, "token", "add", "audit"); code != 1 || !strings.Contains(errs, "exists") {
		t.Errorf("the name of a valid token: %d %s", code, errs)
	}
	renewed := addToken(t, b, "intern/1")
	b.MustRun(t, "token", "revoke", "audit")
	a.Stop(t)
	a.Start(t)
	harness.Eventually(t, harness.WaitTimeout, func() error {
		return errors.Join(checkAnswer(t, a, renewed, request, "", 200, ""), checkAnswer(t, a, short, request, "", 401, ""),
			checkAnswer(t, a, long, request, "", 401, "audit was revoked"))
	})
}
