package sites

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// twoRegions is a site with the backends near and far. All POPs are in the region of near, which can break.
type twoRegions struct {
	t    *testing.T
	dir  string
	pops []*harness.POP

	fault   atomic.Pointer[http.HandlerFunc] // how near responds; nil while it works
	visits  atomic.Int64
	arrived sync.Map     // the numbers of the visits that a backend has got
	passed  sync.Map     // "BACKEND POP" if that backend has passed a request of that POP
	checks  atomic.Int64 // that near has failed
}

func respondWith500(w http.ResponseWriter, _ *http.Request) {
	w.WriteHeader(http.StatusInternalServerError)
}

func hangUntilClientLeaves(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }

// planTwoRegions returns the site and its mesh, which has not started.
func planTwoRegions(t *testing.T, pops int) (*twoRegions, *harness.Mesh) {
	dir := socketDir(t)
	m := harness.PlanMesh(t, pops, "EDGEPROXY_APP=web", "EDGEPROXY_REGION=sa", "EDGEPROXY_FILE_ROOTS="+dir, "EDGEPROXY_SOCKET_ROOTS="+dir,
		"EDGEPROXY_HEALTH_CHECK=tcp interval=30s timeout=30s", harness.LongConnectTimeout)
	return &twoRegions{t: t, dir: dir, pops: m.POPs}, m
}

// app returns the handler of a backend. It fails the test if a visit comes a second time, to either backend.
func (s *twoRegions) app(id string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		visit, isCheck := r.URL.Query().Get("visit"), r.Header.Get("Edgeproxy-Check") != ""
		if _, isRepeat := s.arrived.LoadOrStore(visit, true); isRepeat && visit != "" {
			s.t.Errorf("%s gets %s %s, which the POP has sent before", id, r.Method, r.URL)
		}
		if fault := s.fault.Load(); fault != nil && id == "near" {
			if isCheck {
				s.checks.Add(1)
			}
			(*fault)(w, r)
			return
		}
		if isCheck {
			s.passed.Store(id+" "+r.Header.Get("Edgeproxy-Pop"), true)
		}
		w.Header().Set("Cache-Control", "public, max-age=600")
		io.WriteString(w, "served by "+id)
	}
}

// backendKind starts a backend with an app, and returns its flags of "backend add".
type backendKind func(s *twoRegions, id string) string

func (s *twoRegions) servePlain(id string) string { return s.serveAt(listenByTCP, id) }
func (s *twoRegions) serveTLS(id string) string   { return s.serveAt(listenWithTLS, id) }

func (s *twoRegions) serveAt(listen func(*testing.T, string) (net.Listener, string), id string) string {
	ln, flags := listen(s.t, s.dir)
	serveHTTP(s.t, ln, s.app(id))
	return flags
}

// phpFront is a PHP app that gets its pages from another server, and fails if that one does.
const phpFront = `<?php
$header = ['Edgeproxy-Check: ' . @$_SERVER['HTTP_EDGEPROXY_CHECK'], 'Edgeproxy-Pop: ' . @$_SERVER['HTTP_EDGEPROXY_POP']];
$page = @file_get_contents('http://%s' . $_SERVER['REQUEST_URI'], false, stream_context_create(['http' => ['header' => $header]]));
if ($page === false) http_response_code(500); else echo $page;`

func (s *twoRegions) servePHP(id string) string {
	ln, dir := harness.Listen(s.t), s.dir+"/"+id
	serveHTTP(s.t, ln, s.app(id))
	writeFiles(s.t, dir, map[string]string{"index.php": fmt.Sprintf(phpFront, ln.Addr())})
	harness.StartFPM(s.t, "unix", dir+".sock")
	return fmt.Sprintf("--files %s --php unix:%[1]s.sock --addr %s", dir, harness.FreeAddress(s.t))
}

// open adds the service, and the backends at a POP. The other POPs reach them through their links.
func (s *twoRegions) open(at *harness.POP, serviceFlags string, serve backendKind) {
	harness.MustRunAt(s.t, s.pops[0], "service add web --mode tcp %s", serviceFlags)
	harness.MustRunAt(s.t, s.pops[0], "backend add near --app web --region sa --pop %s %s", at.Node, serve(s, "near"))
	harness.MustRunAt(s.t, s.pops[0], "backend add far --app web --region us --pop %s %s", at.Node, serve(s, "far"))
}

// visit returns an error unless a new URL gets a response with this text in three seconds. Every third visit is a POST.
func (s *twoRegions) visit(p *harness.POP, want string) error {
	ctx, cancel := context.WithTimeout(s.t.Context(), 3*time.Second)
	defer cancel()
	n := s.visits.Add(1)
	request := fmt.Sprintf("%s /page?visit=%d", []string{"POST", "GET", "GET"}[n%3], n)
	if got := sendTo(ctx, p, request, nil); !strings.Contains(got, want) {
		return fmt.Errorf("%s at %s: want %q in %s", request, p.Node, want, got)
	}
	return nil
}

// await waits until a visitor of a POP gets a text. A busy machine can void several comparisons.
func (s *twoRegions) await(p *harness.POP, want string) {
	s.t.Helper()
	harness.Eventually(s.t, 2*harness.WaitTimeout, func() error { return s.visit(p, want) })
}

// awaitTrials sends visitors to near until each of these POPs has tried its own request on both backends.
func (s *twoRegions) awaitTrials(pops ...*harness.POP) {
	for _, p := range pops {
		p.WaitFor(s.t, func() error {
			err := s.visit(p, "served by near")
			for _, id := range []string{"near", "far"} {
				if _, hasPassed := s.passed.Load(id + " " + p.Node); !hasPassed {
					return fmt.Errorf("%s has got no trial; the last visit: %v", id, err)
				}
			}
			return err
		})
	}
}

func (s *twoRegions) awaitState(p *harness.POP, want string) {
	s.t.Helper()
	harness.Eventually(s.t, 2*harness.WaitTimeout, func() error {
		if b, err := p.BackendInfo("near"); err != nil || b.State != want {
			return fmt.Errorf("near is %s at %s (%s, %v), want %s", b.State, p.Node, b.Why, err, want)
		}
		return nil
	})
}

// breakNear makes near fail, and waits until far serves the visitors of a POP.
func (s *twoRegions) breakNear(fault http.HandlerFunc, p *harness.POP) {
	s.t.Helper()
	s.fault.Store(&fault)
	s.await(p, "served by far")
	s.awaitState(p, "ejected")
}

// awaitShown waits until each command calls near an outlier. Visitors renew an ejection that a busy machine has ended.
func (s *twoRegions) awaitShown(p *harness.POP, commands ...string) {
	s.t.Helper()
	for _, command := range commands {
		p.WaitFor(s.t, func() error {
			if _, out, errs := p.Run(s.t, strings.Fields(command)...); !strings.Contains(out, "outlier for") {
				return errors.Join(fmt.Errorf("%s names no outlier: %s%s", command, out, errs), s.visit(p, "served by far"))
			}
			return nil
		})
	}
}

// awaitGauge waits until the metric of near has a value. It sends visitors for the same reason.
func (s *twoRegions) awaitGauge(p *harness.POP, want float64) {
	s.t.Helper()
	p.WaitFor(s.t, func() error {
		if got := p.Metric(s.t, "edgeproxy_backend_outlier", `backend="near"`); got != want {
			return errors.Join(fmt.Errorf("edgeproxy_backend_outlier is %v, want %v", got, want), s.visit(p, "served by"))
		}
		return nil
	})
}

// TestOutlierOfEachKind: the visitors' POP ejects a backend behind a link, repeats no visit, and takes the backend back.
func TestOutlierOfEachKind(t *testing.T) {
	for name, c := range map[string]struct {
		service string
		serve   backendKind
		fault   http.HandlerFunc
	}{
		"hang":  {"--http", (*twoRegions).servePlain, hangUntilClientLeaves},
		"h2c":   {"--http=h2c", (*twoRegions).servePlain, respondWith500},
		"TLS":   {"--http", (*twoRegions).serveTLS, respondWith500},
		"cache": {"--website --cache", (*twoRegions).servePlain, respondWith500},
		"PHP":   {"--website", (*twoRegions).servePHP, respondWith500},

		"web page": {"--http", (*twoRegions).servePlain, respondWith500},
	} {
		t.Run(name, func(t *testing.T) {
			switch name {
			case "PHP":
				needs.Check(t, needs.Debian("php-fpm"))
			case "web page":
				needs.Check(t, needs.Debian("chromium"))
			}
			needs.Declare(t, needs.Landing, needs.Time)
			s, m := planTwoRegions(t, 2)
			m.Start(t)
			front := s.pops[0]
			s.open(s.pops[1], c.service, c.serve)
			s.awaitTrials(front)
			if name == "cache" { // neither these hits nor the stored page may pass for the backend's work
				awaitResponse(t, front, "GET /", "served by near", "hit")
				defer keepVisiting(t, front, "GET /", "served by near")()
			}
			s.breakNear(c.fault, front)
			harness.WaitForWarning(t, front, true, "near is ejected", "far")
			s.awaitShown(front, "explain 200.160.2.3 --app web", "top --once")
			s.awaitGauge(front, 1)
			if name == "web page" {
				page := harness.OpenBrowser(t, "http://"+front.API+"/", 1200, false)
				s.await(front, "served by far") // renews an ejection that has ended meanwhile
				page.WaitFor(`document.querySelectorAll('details').forEach(d => d.open = true), String(document.body?.innerText.includes('outlier for'))`, "true")
			}
			s.fault.Store(nil)
			s.await(front, "served by near")
			s.awaitGauge(front, 0)
		})
	}
}

// keepVisiting expects a response ten times a second, until stop is called.
func keepVisiting(t *testing.T, p *harness.POP, request string, words ...string) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var visitor sync.WaitGroup
	visitor.Go(func() {
		for harness.WaitUntil(ctx, time.Now().Add(100*time.Millisecond)) {
			expectResponse(t, p, request, words...)
		}
	})
	return func() { cancel(); visitor.Wait() }
}

// TestOutlierInAMixedMesh: the backends are behind a POP of the last release. One POP's failed visitor makes that POP
// and two of this version eject the backend. A POP with --outliers=false keeps it, and passes its 500 on.
func TestOutlierInAMixedMesh(t *testing.T) {
	needs.Declare(t, needs.Time)
	s, m := planTwoRegions(t, 4)
	ejecting, older, optedOut := s.pops[:3], s.pops[2], s.pops[3]
	older.Program, optedOut.Args = harness.BuildLastRelease(t), []string{"serve", "--outliers=false"}
	m.Start(t)
	s.open(older, "--http", (*twoRegions).servePlain)
	s.awaitTrials(ejecting...)
	s.await(optedOut, "served by near")

	s.breakNear(respondWith500, ejecting[0])
	for _, p := range ejecting[1:] {
		s.awaitState(p, "ejected") // before it has had a visitor
		s.await(p, "served by far")
	}
	enough := s.checks.Load() + 15 // some five seconds, which is longer than a comparison
	harness.Eventually(t, harness.WaitTimeout, func() error {
		s.await(optedOut, "status 500")
		if optedOut.Backends(t)["near"].State == "ejected" {
			t.Fatalf("%s has ejected near", optedOut.Node)
		}
		if s.checks.Load() < enough {
			return errors.New("the ejected backend gets no more checks")
		}
		return nil
	})

	s.fault.Store(nil)
	for _, p := range s.pops {
		s.await(p, "served by near")
	}
	harness.WaitForWarning(t, ejecting[0], false, "near is ejected")
}
