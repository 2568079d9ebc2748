package acme

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

func TestOrderPriority(t *testing.T) {
	t.Parallel()
	m, _ := servingMesh(t, www)
	current, now := heldCert{leaf: m.mustServe(www)}, m.now
	failed := mesh.Cert{Failures: 2, Started: now.Add(-time.Hour), Ended: now.Add(-time.Hour)}
	requested := failed
	requested.Orders.Requested = now
	for _, test := range []struct {
		what    string
		row     mesh.Cert
		current heldCert
		replace time.Time
		want    priority
	}{
		{"a renewal", mesh.Cert{}, current, now, urgentOrder},
		{"a request", requested, heldCert{}, atOnce, urgentOrder},
		{"a renewal beside a name that fails", failed, current, now, urgentOrder},
		{"a first order", mesh.Cert{}, heldCert{}, atOnce, firstOrder},
		{"a renewal that has failed", failed, current, now.Add(-day), firstOrder},
		{"a first order that has failed", failed, heldCert{}, atOnce, repeatedOrder},
		{"a name that is missing", failed, current, now.Add(day), repeatedOrder},
	} {
		if got := orderPriority(test.row, test.current, test.replace, now); got != test.want {
			t.Errorf("%s: priority %d, want %d", test.what, got, test.want)
		}
	}
}

func TestOrdersThatHangLeaveRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		s, now := &taskSet{running: map[string]bool{}}, time.Now()
		defer s.Wait()
		defer cancel()
		hanging := func(id string, p priority, waited time.Duration) task {
			return task{id, p, waited, func(ctx context.Context) { <-ctx.Done() }}
		}
		flood := func(p priority, want int) {
			t.Helper()
			for i := range 200 {
				s.start(ctx, []task{hanging(fmt.Sprint(p, "-", i), p, 0), hanging(fmt.Sprint(p, "+", i), p, 0)}, startsPerStep, now)
			}
			if got := len(s.ids()); got != want {
				t.Fatalf("with priority %d, %d orders run, want %d", p, got, want)
			}
		}
		s.start(ctx, []task{hanging("single", repeatedOrder, 0)}, startsPerStep, now)
		flood(repeatedOrder, 16)
		s.start(ctx, []task{hanging("old", firstOrder, time.Minute), hanging("new", firstOrder, 0), hanging("renewal", urgentOrder, 0)}, startsPerStep, now)
		if ids := s.ids(); ids["old"] || !ids["new"] || !ids["renewal"] {
			t.Errorf("%v run, want the renewal and the new order", ids)
		}
		s.pause(now.Add(refusalPause))
		flood(firstOrder, 18)
		now = now.Add(refusalPause)
		flood(firstOrder, 64)
		s.pause(now.Add(refusalPause))
		flood(urgentOrder, 96)
	})
}

// TestNameThatStaysPending: the authority never checks one name, and asks to come back in a day.
func TestNameThatStaysPending(t *testing.T) {
	t.Parallel()
	authority := startPebble(t, 90*day, false)
	authority.rewrite = func(h http.Header, body []byte) []byte {
		if bytes.Contains(body, []byte(`"challenges"`)) && bytes.Contains(body, []byte(shop)) {
			h.Set("Retry-After", "86400")
			return bytes.ReplaceAll(body, []byte(`"valid"`), []byte(`"pending"`))
		}
		return body
	}
	authority.checkAtOnce()
	m, pops := newMesh(t, authority.directory)
	for _, pop := range pops {
		pop.checkTimeout = 2 * firstPoll
	}
	m.names = []string{shop, www}
	m.after(0)
	m.mustServe(www)
	if problem := m.row().Problem; !strings.Contains(problem, shop+": the certificate authority has not finished its check") {
		t.Errorf("problem: %q", problem)
	}
}

func TestAccountWithBindingIsMadeAtOnce(t *testing.T) {
	t.Parallel()
	const key = "c2VjcmV0LW9mLXRoZS1vcGVyYXRvci1hdC10aGUtYXV0aG9yaXR5"
	authority := startPebble(t, 90*day, true)
	m, pops := newMesh(t, authority.directory)
	m.names, m.alive, pops["a"].cfg.EABKeyID, pops["a"].cfg.EABKey = nil, []string{"a"}, "kid-1", key
	if m.after(0); !strings.Contains(pops["a"].AccountProblem(), "acme_eab_key_id") {
		t.Errorf("with an unknown binding: %q", pops["a"].AccountProblem())
	}
	if err := authority.AddExternalAccountKeyByID("kid-1", key); err != nil {
		t.Fatal(err)
	}
	if m.after(time.Minute); pops["a"].AccountProblem() != "" {
		t.Errorf("with a good binding: %q", pops["a"].AccountProblem())
	}
	m.names, pops["a"].cfg.EABKeyID = []string{www}, "expired"
	m.after(8 * day)
	m.mustServe(www)
}
