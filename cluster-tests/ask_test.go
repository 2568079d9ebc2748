package clustertests

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// httpClient opens a new connection for each request, as curl does, so that none stays open.
var httpClient = &http.Client{Timeout: waitTimeout, Transport: &http.Transport{DisableKeepAlives: true}}

// shortTimeoutClient is web with a short timeout, for POPs that may be paused.
var shortTimeoutClient = &http.Client{Timeout: 5 * time.Second, Transport: httpClient.Transport}

// httpResponse is the response to an HTTP request.
type httpResponse struct {
	code int
	body string
}

// reachableAddr returns the address at which this machine reaches a listener: 127.0.0.1
// if it listens on all addresses.
func reachableAddr(addr string) string {
	a, err := netip.ParseAddrPort(addr)
	if err == nil && a.Addr().IsUnspecified() {
		return netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), a.Port()).String()
	}
	return addr
}

// apiAddr returns the address of the API. It is safe to call while the POP is restarted.
func (p *pop) apiAddr() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.API
}

// listenAddr returns the address for clients. It is safe to call while the POP is restarted.
func (p *pop) listenAddr() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.Listen
}

// request sends a request to the admin API. Headers are like "Name: value";
// "Host" replaces the host of the URL.
func (p *pop) request(method, path, body string, header ...string) (httpResponse, error) {
	return p.requestBy(httpClient, method, path, body, header...)
}

func (p *pop) requestBy(client *http.Client, method, path, body string, header ...string) (httpResponse, error) {
	req, err := http.NewRequest(method, "http://"+reachableAddr(p.apiAddr())+path, strings.NewReader(body))
	if err != nil {
		return httpResponse{}, err
	}
	if p.token != "" {
		req.Header.Set("Authorization", "Bearer "+p.token)
	}
	for _, h := range header {
		name, value, _ := strings.Cut(h, ": ")
		req.Header.Set(name, value)
		if name == "Host" {
			req.Host = value
		}
	}
	resp, err := client.Do(req)
	if err != nil {
		return httpResponse{}, err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	return httpResponse{resp.StatusCode, string(b)}, err
}

// mustRequest is request that ends the test on an error.
func (p *pop) mustRequest(t testing.TB, method, path, body string, header ...string) httpResponse {
	t.Helper()
	a, err := p.request(method, path, body, header...)
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// readiness returns the answer to GET /ready, and an error if the HTTP status contradicts it.
func (p *pop) readiness() (bool, []string, error) {
	a, err := p.request("GET", "/ready", "")
	if err != nil {
		return false, nil, err
	}
	var r api.Readiness
	if err := json.Unmarshal([]byte(a.body), &r); err != nil {
		return false, nil, fmt.Errorf("/ready: %d %q: %w", a.code, a.body, err)
	}
	if r.Ready != (a.code == http.StatusOK) || !r.Ready && a.code != http.StatusServiceUnavailable {
		return false, nil, fmt.Errorf("/ready: status %d says %s", a.code, a.body)
	}
	return r.Ready, r.Reasons, nil
}

// checkNotReady returns nil if /ready gives a reason that has all the words.
func (p *pop) checkNotReady(words ...string) error {
	ready, reasons, err := p.readiness()
	if err != nil {
		return err
	}
	if slices.ContainsFunc(reasons, func(r string) bool { return containsAll(r, words) }) {
		return nil
	}
	return fmt.Errorf("ready %v for %q, want a reason with %q", ready, reasons, words)
}

// checkReady returns nil if /ready answers 200.
func (p *pop) checkReady() error {
	ready, reasons, err := p.readiness()
	if err == nil && !ready {
		err = fmt.Errorf("not ready: %q", reasons)
	}
	return err
}

// withAPIClient calls do with the project's own client of the admin API.
func withAPIClient[T any](t testing.TB, p *pop, do func(context.Context, *api.Client) (T, error)) T {
	t.Helper()
	c, err := api.Dial(reachableAddr(p.API), p.token)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	v, err := do(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	return v
}

// getJSON returns the API's answer to a GET. Unlike ask, it never ends the test.
func getJSON[T any](p *pop, path string) (v T, err error) {
	a, err := p.request("GET", "/api/v1/"+path, "")
	if err == nil && a.code != http.StatusOK {
		err = fmt.Errorf("%s: %d %s", path, a.code, strings.TrimSpace(a.body))
	}
	if err != nil {
		return v, err
	}
	return v, json.Unmarshal([]byte(a.body), &v)
}

func (p *pop) explain(t testing.TB, client string) route.Explanation {
	t.Helper()
	return withAPIClient(t, p, func(ctx context.Context, c *api.Client) (route.Explanation, error) {
		return c.Explain(ctx, netip.MustParseAddr(client), "")
	})
}

func (p *pop) status(t testing.TB) api.Status {
	t.Helper()
	return withAPIClient(t, p, func(ctx context.Context, c *api.Client) (api.Status, error) { return c.Status(ctx) })
}

// backends returns the backends that the API lists, by id.
func (p *pop) backends(t testing.TB) map[string]api.Backend {
	t.Helper()
	list := withAPIClient(t, p, func(ctx context.Context, c *api.Client) (api.BackendList, error) { return c.Backends(ctx) })
	byID := map[string]api.Backend{}
	for _, b := range list.Backends {
		byID[b.ID] = b
	}
	return byID
}

// waitForEnded waits until the POP has counted exactly this many connections that
// ended for a reason. It counts an end a little later than the client sees it.
func (p *pop) waitForEnded(t testing.TB, why string, want float64) {
	t.Helper()
	eventually(t, waitTimeout, func() error {
		if n := p.metric(t, "edgeproxy_connections_ended_total", fmt.Sprintf("end=%q", why)); n != want {
			return fmt.Errorf("%v connections ended for %s, want %v", n, why, want)
		}
		return nil
	})
}

// metric returns the sum of the samples that have all the labels, as in
// metric(t, "edgeproxy_rows_left_out", `table="backends"`). The test ends if
// there is none.
func (p *pop) metric(t testing.TB, name string, labels ...string) float64 {
	t.Helper()
	a := p.mustRequest(t, "GET", "/metrics", "")
	sum, found := 0.0, false
	for line := range strings.Lines(a.body) {
		rest, ok := strings.CutPrefix(line, name)
		if !ok || rest[0] != ' ' && rest[0] != '{' || !containsAll(rest, labels) {
			continue
		}
		fields := strings.Fields(line)
		v, err := strconv.ParseFloat(fields[len(fields)-1], 64)
		if err != nil {
			t.Fatalf("metric %q: %v", line, err)
		}
		sum, found = sum+v, true
	}
	if !found {
		t.Fatalf("/metrics has no %s %v", name, labels)
	}
	return sum
}

// waitForNoConnections waits until the POP has no open connections.
func (p *pop) waitForNoConnections(t testing.TB) {
	t.Helper()
	p.waitForConnections(t, 0)
}

// waitForConnections waits until the POP's status counts this many open connections.
func (p *pop) waitForConnections(t testing.TB, want int64) {
	t.Helper()
	eventually(t, waitTimeout, func() error {
		if n := p.status(t).Connections; n != want {
			return fmt.Errorf("%d connections are open, want %d", n, want)
		}
		return nil
	})
}

// median returns the median of durations, for figures that are logged.
func median(d []time.Duration) time.Duration {
	return slices.Sorted(slices.Values(d))[len(d)/2]
}
