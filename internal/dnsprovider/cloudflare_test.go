package dnsprovider

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

const token, zoneList = "cfat_0123456789", `{"result":[{"id":"z","name":"example.com"}]}`

// mockAPI takes the place of the network, so these tests open no socket.
type mockAPI func(*http.Request) (*http.Response, error)

func (f mockAPI) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func respond(status int, body string) mockAPI {
	return func(*http.Request) (*http.Response, error) {
		return &http.Response{StatusCode: status, Header: http.Header{"Location": {"/moved"}}, Body: io.NopCloser(strings.NewReader(body))}, nil
	}
}

// withZone answers the search for the zone, and passes other requests on.
func withZone(next mockAPI) mockAPI {
	return func(r *http.Request) (*http.Response, error) {
		if strings.HasSuffix(r.URL.Path, "/zones") {
			return respond(200, zoneList)(r)
		}
		return next(r)
	}
}

func TestCloudflareDeletesOnlyItsOwnProof(t *testing.T) {
	var changes []string
	api := withZone(func(r *http.Request) (*http.Response, error) {
		switch r.Method {
		case http.MethodGet:
			return respond(200, `{"result":[{"id":"foreign","content":"x"},{"id":"own","content":"`+proof+`"}]}`)(r)
		case http.MethodPost:
			body, _ := io.ReadAll(r.Body)
			for _, want := range []string{`"name":"_acme-challenge.www"`, `"ttl":60`, proof} {
				if !strings.Contains(string(body), want) {
					t.Errorf("%s lacks %s", body, want)
				}
			}
		}
		changes = append(changes, r.Method+" "+strings.TrimPrefix(r.URL.Path, "/client/v4/zones/z/"))
		return respond(200, `{"result":{"id":"own"}}`)(r)
	})
	p := withClient(newCloudflare(token, api))
	err := errors.Join(p.Add(t.Context(), "www.example.com", proof), p.Delete(t.Context(), "www.example.com", proof))
	if err != nil || !slices.Equal(changes, []string{"POST dns_records", "DELETE dns_records/own"}) {
		t.Errorf("%q, %v", changes, err)
	}
}

func TestCloudflareFailuresNameTheCauseButNotTheToken(t *testing.T) {
	echo := func(status, code int) mockAPI {
		return respond(status, fmt.Sprintf(`{"errors":[{"code":%d,"message":%q},{"code":1}]}`, code, token))
	}
	broken := func(text string) mockAPI {
		return func(*http.Request) (*http.Response, error) { return nil, errors.New(text) }
	}
	for i, test := range []struct {
		api  mockAPI
		want string
	}{
		{echo(403, 9109), "refuses acme_dns_token (HTTP 403, Cloudflare error 9109)"},
		{echo(400, 6003), "refuses acme_dns_token"},
		{withZone(echo(403, 10000)), "DNS:Edit for example.com"},
		{respond(200, `{"result":[]}`), "has no zone example.com"},
		{withZone(echo(400, 81045)), "rejects the TXT record _acme-challenge.example.com"},
		{echo(429, 971), "for 5 minutes"},
		{respond(502, token), "unreachable (HTTP 502)"},
		{respond(307, ""), "unreachable (HTTP 307)"},
		{echo(200, 1), "unreachable (invalid response)"},
		{respond(200, strings.Repeat(" ", maxResponse)+`{"result":[]}`), "unreachable (invalid response)"},
		{broken("proxy says " + token), "unreachable (proxy says (hidden))"},
		{broken(`malformed HTTP response "` + token[:12] + `"`), "unreachable (malformed HTTP response)"},
	} {
		got := fmt.Sprint(withClient(newCloudflare(token, test.api)).Add(t.Context(), "example.com", proof))
		if !strings.Contains(got, test.want) || strings.Contains(got, token[:8]) {
			t.Errorf("%d: got %q, want %q", i, got, test.want)
		}
	}
}

func TestCloudflareDeleteFailsIfTheSearchIsRefused(t *testing.T) {
	err := withClient(newCloudflare(token, withZone(respond(429, "")))).Delete(t.Context(), "example.com", proof)
	if !errors.Is(err, ErrUnreachable) {
		t.Errorf("the record stays, and the result is %v", err)
	}
}

func TestCloudflareChangeThatAnotherPOPHasMadeSucceeds(t *testing.T) {
	api := withZone(func(r *http.Request) (*http.Response, error) {
		return map[string]mockAPI{
			http.MethodGet:    respond(200, `{"result":[{"id":"own","content":"`+proof+`"}]}`),
			http.MethodDelete: respond(404, `{"errors":[{"code":81044}]}`),
			http.MethodPost:   respond(400, `{"errors":[{"code":81058}]}`),
		}[r.Method](r)
	})
	p := withClient(newCloudflare(token, api))
	if err := errors.Join(p.Add(t.Context(), "example.com", proof), p.Delete(t.Context(), "example.com", proof)); err != nil {
		t.Error(err)
	}
}

func TestCloudflareSearchThatHangsEndsTheCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		api, began := withZone(func(r *http.Request) (*http.Response, error) {
			<-r.Context().Done()
			return nil, r.Context().Err()
		}), time.Now()
		err := withClient(newCloudflare(token, api)).Delete(t.Context(), "example.com", proof)
		if !errors.Is(err, ErrUnreachable) || time.Since(began) != 15*time.Second {
			t.Errorf("after %s: %v", time.Since(began), err)
		}
	})
}
