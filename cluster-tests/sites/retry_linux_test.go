package sites

import (
	"errors"
	"net/http"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// failButHome makes near fail like an app without its database, so that no probe ejects it.
func (s *twoRegions) failButHome(fault http.HandlerFunc) {
	s.fault.Store(new(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/" {
			fault(w, r)
		}
	})))
}

// awaitRescue reads a page until the POP has counted a rescue. A busy machine can outlast a repeat's patience.
func (s *twoRegions) awaitRescue(p *harness.POP) {
	p.WaitFor(s.t, func() error {
		awaitResponse(s.t, p, "GET /stock", "served by far")
		if p.Metric(s.t, "edgeproxy_http_repeats_total", `result="rescued"`) == 0 {
			return errors.New("no rescue is counted")
		}
		return nil
	})
}

// TestRetryAtEachKind: the visitors' POP rescues a read behind a link, keeps writes away, says so, and takes the backend back.
func TestRetryAtEachKind(t *testing.T) {
	for name, c := range map[string]struct {
		service string
		serve   backendKind
		fault   http.HandlerFunc
	}{
		"hang by h2c":    {"--http=h2c", (*twoRegions).servePlain, hangUntilClientLeaves},
		"TLS and strict": {"--http --hard 4", (*twoRegions).serveTLS, respondWith500},
		"PHP":            {"--website", (*twoRegions).servePHP, respondWith500},
	} {
		t.Run(name, func(t *testing.T) {
			if name == "PHP" {
				needs.Check(t, needs.Debian("php-fpm"))
			}
			needs.Declare(t, needs.Time)
			s, m := planTwoRegions(t, 2)
			front, back := s.pops[0], s.pops[1]
			if name == "TLS and strict" {
				for _, p := range s.pops {
					p.Args = []string{"serve", "--strict-limits=on"}
				}
			}
			m.Start(t)
			s.open(back, c.service+" --stateless --access-log", c.serve)
			awaitResponse(t, front, "GET /stock", "served by near")

			s.failButHome(c.fault)
			s.awaitRescue(front)
			awaitResponse(t, front, "POST /order", "served by far")
			awaitWarningAfter(t, front, "GET /stock", "the backend near fails requests", "GET /stock", "all writes")
			harness.ExpectOutput(t, front, "explain 200.160.2.3 --app web --json", "so --retry sends")
			harness.ExpectOutput(t, front, "requests --backend near --limit 1000", "GET /stock (rescued)")
			front.WaitFor(t, func() error { return front.Log.CheckLine("rescued", "so the request was repeated") })

			s.fault.Store(nil)
			harness.Eventually(t, 2*harness.WaitTimeout, func() error {
				if got := sendTo(t.Context(), front, "GET /stock", nil); !harness.ContainsAll(got, []string{"served by near"}) {
					return errors.New(got)
				}
				return nil
			})
		})
	}
}

func TestRetrySteersFailingCalls(t *testing.T) {
	needs.Declare(t, needs.Time)
	s, m := planTwoRegions(t, 1)
	m.Start(t)
	p := s.pops[0]
	s.open(p, "--http=h2c --retry", (*twoRegions).servePlain)
	const call = "POST /bank.Ledger/Book Content-Type:application/grpc"
	awaitResponse(t, p, call, "served by near")
	s.failButHome(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/grpc")
		w.Header().Set("Grpc-Status", "14")
	})
	awaitWarningAfter(t, p, call, "the backend near fails requests", "(POST /bank.Ledger/Book)")
	if moved, repeats := p.Metric(t, "edgeproxy_http_moved_total"), p.Metric(t, "edgeproxy_http_repeats_total"); moved == 0 || repeats > 0 {
		t.Errorf("%v calls have moved, and %v were repeated", moved, repeats)
	}
}
