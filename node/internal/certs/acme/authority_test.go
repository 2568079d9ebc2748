package acme

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

func TestPauseAtTheDownloadCostsNoCertificate(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	authority := startPebble(t, 90*day, false)
	var refused atomic.Bool
	authority.intercept = func(w http.ResponseWriter, r *http.Request) bool {
		if !strings.HasPrefix(r.URL.Path, "/certZ/") || refused.Swap(true) {
			return false
		}
		w.Header().Set("Retry-After", "1")
		w.WriteHeader(http.StatusServiceUnavailable)
		return true
	}
	m, _ := newMesh(t, authority.directory)
	m.after(0)
	m.mustServe(www)
	if authority.wantIssued(t, 1); !refused.Load() {
		t.Error("the authority has not paused")
	}
}

func TestOrderedCertificateHasAP384Key(t *testing.T) {
	t.Parallel()
	m, _ := newMesh(t, startPebble(t, 90*day, false).directory)
	m.after(0)
	if key, ok := m.mustServe(www).PublicKey.(*ecdsa.PublicKey); !ok || key.Curve != elliptic.P384() {
		t.Errorf("the key is %v", key)
	}
}

func TestRenewalInfoIsNotWaitedOut(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	for name, respond := range map[string]http.HandlerFunc{
		"503":  func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) },
		"hang": func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() },
		"Retry-After": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Retry-After", "60")
			w.WriteHeader(http.StatusTooManyRequests)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			authority := startPebble(t, 90*day, false)
			var asked atomic.Int32
			authority.intercept = func(w http.ResponseWriter, r *http.Request) bool {
				if !strings.Contains(r.URL.Path, "renewalInfo") {
					return false
				}
				asked.Add(1)
				respond(w, r)
				return true
			}
			m, _ := newMesh(t, authority.directory)
			ctx, cancel := context.WithTimeout(t.Context(), requestTimeout/2)
			defer cancel()
			for i := 0; m.row().Chain == "" && ctx.Err() == nil; i++ {
				pop := m.pops[m.alive[i%len(m.alive)]]
				pop.step(ctx)
				pop.tasks.Wait()
			}
			if ctx.Err() != nil || asked.Load() == 0 {
				t.Errorf("the order has ended with %v, after %d requests for renewal information", ctx.Err(), asked.Load())
			}
		})
	}
}

// pausing is an authority that refuses its first requests. With the status 0 it closes their connections.
type pausing struct {
	refusals, status int
	retryAfter       string
}

func (p *pausing) RoundTrip(r *http.Request) (*http.Response, error) {
	answer := &http.Response{StatusCode: p.status, Header: http.Header{"Retry-After": {p.retryAfter}}, Body: http.NoBody}
	if body, _ := io.ReadAll(r.Body); string(body) == "signed" && p.refusals == 0 {
		answer.StatusCode = http.StatusOK
	}
	if p.refusals--; answer.StatusCode == 0 {
		return nil, io.EOF
	}
	return answer, nil
}

// RFC 8555, 6.6: Retry-After says when the same request may succeed.
func TestWhichPausesAreSatOut(t *testing.T) {
	for _, c := range []struct {
		pausing
		issuing                bool
		want, waited, recorded int // a status, and seconds
	}{
		{pausing{1, 503, "1"}, false, 200, 1, 0},
		{pausing{2, 429, "20"}, false, 200, 40, 0},
		{pausing{1, 503, "Sat, 01 Jan 2000 00:00:07 GMT"}, false, 200, 7, 0},
		{pausing{3, 503, ""}, false, 503, 0, 0},
		{pausing{3, 503, ""}, true, 200, 7, 0},
		{pausing{3, 502, ""}, true, 200, 7, 0},
		{pausing{3, 0, ""}, true, 200, 7, 0},
		{pausing{99, 504, ""}, true, 504, 255, 0},
		{pausing{1, 500, ""}, true, 500, 0, 0},
		{pausing{1, 503, "120"}, true, 200, 120, 0},
		{pausing{99, 503, "1"}, false, 503, 31, 1},
		{pausing{1, 503, "600"}, false, 503, 0, 600},
		{pausing{1, 429, ""}, false, 429, 0, 0},
	} {
		ca := (&Manager{cfg: Config{Authority: testServers()}}).newAuthority("")
		ca.transport.RegisterProtocol("test", &c.pausing)
		if c.issuing {
			ca.beginIssuing()
		}
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			answer, err := ca.client.HTTPClient.Post("test://authority", "", strings.NewReader("signed"))
			if err != nil {
				t.Fatal(err)
			}
			defer answer.Body.Close()
			if answer.StatusCode != c.want || int(time.Since(began).Seconds()) != c.waited || int(ca.retryAfter.Seconds()) != c.recorded {
				t.Errorf("%+v: %d after %s, and a pause of %s", c, answer.StatusCode, time.Since(began), ca.retryAfter)
			}
		})
	}
}
