package lab

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/internal/mockbackend"
)

const (
	webApp        = "web"
	cachedPath    = "/api/latency" // its answer has the time at which it was made
	visitInterval = 100 * time.Millisecond
	webCheck      = "http path=/health interval=1s timeout=10s" // the timeout is for busy machines
)

// website is an HTTP service with a self-signed certificate and one backend in each region. All POPs
// of the lab share one machine, so only the first gets the address of the service, and the visitors.
type website struct {
	addr     string
	backends []*webBackend

	visiting sync.Mutex // held during a visit, and by a step that sends its own visitors

	mu             sync.Mutex
	served, failed int
	lastErr        error
	visits         map[flow]int // pages that were served, also to the visitors of a step
}

// webBackend is a backend of the website.
type webBackend struct {
	*backend
	mock *mockbackend.HTTP
}

// addWebsite starts the backends of the website, and adds them and its service at a POP.
func (t *testbed) addWebsite(ctx context.Context, p *pop, in []geo.Region) error {
	var ids []string
	for _, region := range in {
		b, err := t.newWebBackend(region)
		if err != nil {
			return err
		}
		if err := t.insert(ctx, p, b.backend, webApp, 1); err != nil {
			return err
		}
		ids, t.website.backends = append(ids, b.id), append(t.website.backends, b)
	}
	free, err := newBackend(checkPortIsFree, webApp, "")
	if err != nil {
		return err
	}
	t.website.addr = free.addr.String()
	service := api.ServicePatch{Listen: &t.website.addr, Mode: new("tls-terminate"), Website: new(true), Cert: new("self-signed"),
		HealthCheck: new(webCheck), Cache: new(true), Routes: &api.Routes{cachedPath: {"response_header": "Cache-Control: s-maxage=3600"}}}
	if _, err := p.node.SetService(ctx, webApp, service); err != nil {
		return fmt.Errorf("cannot add the service %s: %w", webApp, err)
	}
	_, err = waitUntil(ctx, maxWait, func() bool { return t.allPOPsSee(ids, isUp(ctx), true) })
	return err
}

// newWebBackend starts the website's backend of a region on a free port.
func (t *testbed) newWebBackend(region geo.Region) (*webBackend, error) {
	var web *webBackend
	start := func(b *backend) error {
		web = &webBackend{backend: b}
		return t.startWebBackend(web)
	}
	_, err := newBackend(start, webApp+"-"+string(region), region)
	return web, err
}

func checkPortIsFree(b *backend) error {
	ln, err := net.ListenTCP("tcp", b.addr)
	if err != nil {
		return err
	}
	return ln.Close()
}

// serveHTTP listens on b.addr, and answers requests until ctx ends. The goroutine is added to running.
func (b *webBackend) serveHTTP(ctx context.Context, running *sync.WaitGroup) (err error) {
	b.mock, err = mockbackend.New(mockbackend.Config{ID: b.id, Region: string(b.region), Port: b.addr.Port})
	if err != nil {
		return err
	}
	ln, err := net.ListenTCP("tcp", b.addr)
	if err == nil {
		running.Go(func() { _ = b.mock.Serve(ctx, &countingListener{ln, b.backend}) }) // returns when ctx ends
	}
	return err
}

// run lets one client after the other visit the website, until ctx ends.
func (w *website) run(ctx context.Context, clients []client) {
	for i := 0; loops.Sleep(ctx, visitInterval); i++ {
		w.visit(ctx, clients[i*7%len(clients)]) // neighbours in the list are of one region
	}
}

// visit gets the page as a client, and counts the result unless ctx has ended meanwhile.
func (w *website) visit(ctx context.Context, c client) {
	w.visiting.Lock()
	defer w.visiting.Unlock()
	want := fmt.Sprintf("X-Forwarded-For: %s\nX-Forwarded-Proto: https\nEdgeproxy-Country: %s\n", c.addr, c.place.Country)
	page, _, err := w.get(ctx, c, "/")
	hasBackend := slices.ContainsFunc(w.backends, func(b *webBackend) bool { return b.region == c.place.Region })
	inRegion := !hasBackend || strings.Contains(page, "Region: "+string(c.place.Region))
	if err == nil && !(inRegion && strings.Contains(page, want)) {
		err = fmt.Errorf("client %s from %s got an unexpected page: %q", c.addr, c.place.Country, page)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if err == nil {
		w.served++
	} else if ctx.Err() == nil {
		w.failed, w.lastErr = w.failed+1, err
	}
}

// get returns the page that a client gets by HTTP/2 if it claims another address in a header, and its Cache-Status.
func (w *website) get(ctx context.Context, c client, path string) (page, cacheStatus string, err error) {
	conn, err := dial(ctx, w.addr)
	if err != nil {
		return "", "", err
	}
	defer conn.Close()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+w.addr+path, nil)
	if err != nil {
		return "", "", err
	}
	req.Header.Set("X-Forwarded-For", "192.0.2.66")
	answer, err := (&http.Transport{
		DialContext:     func(context.Context, string, string) (net.Conn, error) { return conn, writeProxyHeader(conn, c.addr) },
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, ForceAttemptHTTP2: true,
	}).RoundTrip(req)
	if err != nil {
		return "", "", err
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	w.countVisit(c, string(body))
	return string(body), answer.Header.Get("Cache-Status"), err
}

// countVisit counts a page for the backend that it names, if any.
func (w *website) countVisit(c client, page string) {
	var id string
	if _, err := fmt.Sscanf(page, "Backend: %s", &id); err == nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.visits[flow{string(c.place.Region), id}]++
	}
}

func (w *website) allVisits() map[flow]int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return maps.Clone(w.visits)
}

// checkCache lets two visitors get one page. Then another POP purges it, and a third visitor must get a new one.
func (s *scenario) checkCache(ctx context.Context, clients []client) {
	w, pops := &s.testbed.website, s.testbed.allPOPs()
	first, _, firstErr := w.get(ctx, clients[0], cachedPath)
	second, status, err := w.get(ctx, clients[len(clients)-1], cachedPath)
	if err = cmp.Or(firstErr, err); ctx.Err() != nil {
		return
	}
	s.record("the second visitor of a public page gets it from the cache", err == nil && second == first, "Cache-Status: %s%s", status, errorSuffix(err))

	began, purger := time.Now(), pops[len(pops)-1]
	purged, purgeErr := purger.node.Parts.Purges.Purge(ctx, api.Purge{App: webApp, Prefixes: []string{cachedPath}, Wait: maxWait.Milliseconds()})
	took := time.Since(began).Round(time.Millisecond)
	third, _, err := w.get(ctx, clients[0], cachedPath)
	if err = cmp.Or(purgeErr, err); ctx.Err() == nil {
		s.record("a purge at "+purger.name+" gives the next visitor a new page", err == nil && third != first && len(purged.Pending) == 0,
			"purged at %d of %d POPs after %s%s", purged.POPs-len(purged.Pending), purged.POPs, took, errorSuffix(err))
	}
}

// invariant returns the result of all visits so far. A lab that is interrupted early may have none.
func (w *website) invariant(interrupted bool) Invariant {
	w.mu.Lock()
	defer w.mu.Unlock()
	return newInvariant(w.failed == 0 && (w.served > 0 || interrupted), "the web app in the visitor's region got the address, country and protocol",
		"%d HTTPS requests, %d failed%s", w.served+w.failed, w.failed, errorSuffix(w.lastErr))
}
