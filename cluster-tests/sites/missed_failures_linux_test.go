package sites

import (
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// awaitWarningAfter repeats a request until status has a warning with all words.
func awaitWarningAfter(t *testing.T, p *harness.POP, request string, words ...string) {
	t.Helper()
	harness.Eventually(t, 2*harness.WaitTimeout, func() error {
		got, all := sendTo(t.Context(), p, request, nil), p.Status(t).Warnings
		if !slices.ContainsFunc(all, func(w api.Warning) bool { return harness.ContainsAll(w.Text+w.Command, words) }) {
			return fmt.Errorf("no warning has %q: %v; the last response: %s", words, all, got)
		}
		return nil
	})
}

// quickPage returns a path that was always served within a second. The POP proposes no slower one.
func quickPage(t *testing.T, p *harness.POP) string {
	for letter := 'a'; letter <= 'z'; letter++ {
		path, longest := fmt.Sprintf("/orders/%c/", letter), time.Duration(0)
		for range 3 { // a site learns from a sample
			began := time.Now()
			awaitResponse(t, p, "GET "+path, "served by near")
			longest = max(longest, time.Since(began))
		}
		if longest < time.Second {
			return path
		}
	}
	t.Skip("the machine is too busy to serve a page within a second")
	return ""
}

func TestProposedCheckTakesAFailingBackendOut(t *testing.T) {
	needs.Declare(t, needs.Time)
	s, m := planTwoRegions(t, 1)
	m.Start(t)
	p := s.pops[0]
	s.open(p, "--http", (*twoRegions).servePlain)
	p.MustRun(t, "service", "set", "web", "--health-check", "tcp interval=1s timeout=30s")
	s.awaitTrials(p)
	path := quickPage(t, p)
	s.fault.Store(new(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == path {
			respondWith500(w, r)
		}
	})))
	check := "http path=" + path + " status=200-499 interval=1s timeout=30s"
	awaitWarningAfter(t, p, "GET "+path, "the backend near fails visitors", "--retry", "edgeproxy service set web --health-check '"+check+"'")
	p.MustRun(t, "service", "set", "web", "--health-check", check)
	awaitResponse(t, p, "GET "+path, "served by far")
	harness.WaitForWarning(t, p, false, "fails visitors")
}

func TestWarningNamesTheGRPCStatus(t *testing.T) {
	needs.Declare(t, needs.Time)
	s, m := planTwoRegions(t, 1)
	m.Start(t)
	p := s.pops[0]
	s.open(p, "--http=h2c", (*twoRegions).servePlain)
	const call = "POST /bank.Ledger/Book Content-Type:application/grpc"
	for range 3 { // the client becomes regular
		awaitResponse(t, p, call, "served by near")
	}
	s.fault.Store(new(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/grpc")
		w.Header().Set("Grpc-Status", "15")
	})))
	awaitWarningAfter(t, p, call, "the gRPC status DATA_LOSS")
}
