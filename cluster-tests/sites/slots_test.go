package sites

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// serveEvents responds to /events with a stream that lasts until its client leaves.
func serveEvents(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == "/events" {
		w.Header().Set("Content-Type", "text/event-stream")
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
	}
}

// startLimitedSite starts two POPs, and the backend web-1 with a hard limit. The second POP reaches it through the first.
func startLimitedSite(t *testing.T, hard int, app http.HandlerFunc) (near, far *harness.POP) {
	m := harness.NewMesh(t, 2, "EDGEPROXY_APP=web", "EDGEPROXY_BACKEND_WAIT_SECS=1")
	near, far = m.POPs[0], m.POPs[1]
	harness.MustRunAt(t, near, "service add web --website --mode tcp --cache --hard %d", hard)
	harness.MustRunAt(t, near, "backend add web-1 --app web --region eu --addr %s --pop %s --wait 60s", harness.StartWebApp(t, "web-1", app), near.Node)
	waitForPage(t, far, "/", "web-1")
	return near, far
}

// openPath returns the status of a GET, or 0. The response stays open until ctx ends.
func openPath(ctx context.Context, p *harness.POP, path string) int {
	req, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+p.ListenAddr()+path, nil) // the URL is valid
	res, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return 0
	}
	return res.StatusCode
}

func waitForStatus(t *testing.T, p *harness.POP, path string, want int) {
	t.Helper()
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if got := openPath(t.Context(), p, path); got != want {
			return fmt.Errorf("%s has the status %d, want %d", path, got, want)
		}
		return nil
	})
}

func waitForStreams(t *testing.T, p *harness.POP, held, free int64) {
	t.Helper()
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if b, err := p.BackendInfo("web-1"); err != nil || b.HeldStreams != held || b.FreeStreams != free || b.Connections != held+free {
			return fmt.Errorf("want %d held and %d free streams: %+v, %v", held, free, b, err)
		}
		return nil
	})
}

func TestStreamsHoldSlotsUntilTheyAreFreed(t *testing.T) {
	needs.Declare(t, needs.Time)
	near, far := startLimitedSite(t, 4, serveEvents)
	for _, p := range []*harness.POP{near, far, near, far} {
		waitForStatus(t, p, "/events", http.StatusOK)
	}
	waitForStreams(t, near, 4, 0)
	harness.WaitForWarning(t, far, true, "hold 4 of its 4 slots", "--free-streams")
	waitForStatus(t, near, "/", http.StatusServiceUnavailable)
	harness.ExpectWords(t, far.MustRun(t, "requests", "--failed", "--json"), "streams hold 4 of its 4 slots")

	near.MustRun(t, "service", "set", "web", "--free-streams")
	waitForStatus(t, far, "/events", http.StatusOK)
	waitForStreams(t, near, 0, 5)
	harness.ExpectWords(t, near.MustRun(t, "backend", "list"), "5 without slot")
	harness.WaitForWarning(t, far, false, "--free-streams")

	far.Upgrade(t)
	waitForStreams(t, far, 0, 5)
	harness.AwaitReason(t, near, "backend drain web-1", "--end-connections drained")
	near.MustRun(t, "service", "set", "web", "--end-connections", "drained")
	near.MustRun(t, "backend", "drain", "web-1", "--wait", "60s")
	waitForStreams(t, far, 0, 0)
}

func TestStatusNamesStreamsThatTheSwitchCannotFree(t *testing.T) {
	needs.Declare(t, needs.Time)
	near, far := startLimitedSite(t, 1, serveEvents)
	waitForStatus(t, far, "/events", http.StatusOK)
	far.Upgrade(t)
	near.MustRun(t, "service", "set", "web", "--free-streams")
	harness.WaitForWarning(t, near, true, "hold 1 of its 1 slots", "from before an upgrade")
}

func TestCancelledRequestKeepsItsSlotThroughAnUpgrade(t *testing.T) {
	needs.Declare(t, needs.Time)
	request, cancel := context.WithCancel(t.Context())
	work, finish := context.WithCancel(t.Context())
	defer finish()
	log := new(harness.LogBuffer)
	near, far := startLimitedSite(t, 1, func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/search" {
			fmt.Fprintln(log, "arrived")
			<-r.Context().Done()
			fmt.Fprintln(log, "cancelled")
			<-work.Done()
		}
	})
	go func() {
		for status := http.StatusServiceUnavailable; status == http.StatusServiceUnavailable; { // while the other POP has the slot
			status = openPath(request, far, "/search")
		}
	}()
	near.WaitFor(t, func() error { return log.CheckLine("arrived") })
	far.Upgrade(t)
	cancel()
	near.WaitFor(t, func() error { return log.CheckLine("cancelled") })
	harness.Eventually(t, harness.WaitTimeout, func() error { return far.CheckConnections("web-1", 1) })
	if got := openPath(t.Context(), far, "/"); got != http.StatusServiceUnavailable {
		t.Errorf("a request beside the cancelled one has the status %d", got)
	}
	finish()
	waitForStatus(t, far, "/", http.StatusOK)
}

func TestStatusSaysWhyThereIsNoBackend(t *testing.T) {
	needs.Declare(t, needs.Time)
	near, far := startLimitedSite(t, 1, serveEvents)
	waitForStatus(t, far, "/events", http.StatusOK)
	expectCause := func(cause string) {
		t.Helper()
		near.WaitFor(t, func() error {
			var visitors sync.WaitGroup
			for i := range 6 {
				visitors.Go(func() { openPath(t.Context(), far, fmt.Sprint("/", i)) })
			}
			visitors.Wait()
			if all := fmt.Sprint(near.Status(t).Warnings); !harness.ContainsAll(all, []string{cause}) {
				return fmt.Errorf("no warning has %q: %s", cause, all)
			}
			return nil
		})
	}
	expectCause("all working backends are full")
	near.MustRun(t, "backend", "drain", "web-1")
	expectCause("all backends are drained")
	near.MustRun(t, "backend", "remove", "web-1")
	expectCause("the app has no backend")
}

func TestExplainNamesTheAffinityCookie(t *testing.T) {
	needs.Declare(t, needs.Time)
	p, listen := harness.NewMesh(t, 1).POPs[0], harness.FreeAddress(t)
	harness.MustRunAt(t, p, "service add web --http --mode tcp --affinity-cookie --listen %s", listen)
	harness.MustRunAt(t, p, "backend add web-1 --app web --region eu --addr %s", harness.StartWebApp(t, "web-1", nil))
	harness.ExpectWords(t, p.MustRun(t, "explain", "--json", "--url", "http://"+listen+"/"), "affinity cookie")
}
