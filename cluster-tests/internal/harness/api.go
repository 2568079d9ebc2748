package harness

import (
	"cmp"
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
	"github.com/edgeproxy/edgeproxy/api/runtoken"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// HTTPClient opens a new connection for each request, as curl does, so that none stays open.
var HTTPClient = &http.Client{Timeout: WaitTimeout, Transport: &http.Transport{DisableKeepAlives: true}}

// HTTPResponse is the response to an HTTP request.
type HTTPResponse struct {
	Code int
	Body string
}

// ReachableAddr returns the address at which this machine reaches a listener: 127.0.0.1
// if it listens on all addresses.
func ReachableAddr(addr string) string {
	a, err := netip.ParseAddrPort(addr)
	if err == nil && a.Addr().IsUnspecified() {
		return netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), a.Port()).String()
	}
	return addr
}

// APIAddr returns the address of the API. It is safe to call while the POP is restarted.
func (p *POP) APIAddr() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.API
}

// ListenAddr returns the address for clients. It is safe to call while the POP is restarted.
func (p *POP) ListenAddr() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.Listen
}

// Request sends a request to the admin API. Headers are like "Name: value";
// "Host" replaces the host of the URL.
func (p *POP) Request(method, path, body string, header ...string) (HTTPResponse, error) {
	return p.RequestBy(HTTPClient, method, path, body, header...)
}

func (p *POP) RequestBy(client *http.Client, method, path, body string, header ...string) (HTTPResponse, error) {
	req, err := http.NewRequest(method, "http://"+ReachableAddr(p.APIAddr())+path, strings.NewReader(body))
	if err != nil {
		return HTTPResponse{}, err
	}
	if path != "/health" && path != "/ready" {
		p.Authorize(req)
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
		return HTTPResponse{}, err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	return HTTPResponse{resp.StatusCode, string(b)}, err
}

// Authorize gives a request the token of the POP's owner: Token, or else the run token of a POP without api_token.
func (p *POP) Authorize(req *http.Request) {
	if token := cmp.Or(p.Token, p.RunToken()); token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
}

// RunToken returns the run token of a POP without api_token, or else "".
func (p *POP) RunToken() string {
	f := runtoken.Read(runtoken.Path(p.DB))
	if p.Token == "" && f.API != p.APIAddr() { // a POP that cannot write to its disk has the file elsewhere
		if resp, err := HTTPClient.Get("http://" + ReachableAddr(p.APIAddr()) + "/health"); err == nil {
			resp.Body.Close()
			f = runtoken.Read(resp.Header.Get("Edgeproxy-Token-File"))
		}
	}
	if !f.IsLocal {
		return ""
	}
	return f.Token
}

// MustRequest is Request that ends the test on an error.
func (p *POP) MustRequest(t testing.TB, method, path, body string, header ...string) HTTPResponse {
	t.Helper()
	a, err := p.Request(method, path, body, header...)
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// readiness returns the answer to GET /ready, and an error if the HTTP status contradicts it.
func (p *POP) readiness() (bool, []string, error) {
	a, err := p.Request("GET", "/ready", "")
	if err != nil {
		return false, nil, err
	}
	var r api.Readiness
	if err := json.Unmarshal([]byte(a.Body), &r); err != nil {
		return false, nil, fmt.Errorf("/ready: %d %q: %w", a.Code, a.Body, err)
	}
	if r.Ready != (a.Code == http.StatusOK) || !r.Ready && a.Code != http.StatusServiceUnavailable {
		return false, nil, fmt.Errorf("/ready: status %d says %s", a.Code, a.Body)
	}
	return r.Ready, r.Reasons, nil
}

// CheckNotReady returns nil if /ready gives a reason that has all the words.
func (p *POP) CheckNotReady(words ...string) error {
	ready, reasons, err := p.readiness()
	if err != nil {
		return err
	}
	if slices.ContainsFunc(reasons, func(r string) bool { return ContainsAll(r, words) }) {
		return nil
	}
	return fmt.Errorf("ready %v for %q, want a reason with %q", ready, reasons, words)
}

// CheckReady returns nil if /ready answers 200.
func (p *POP) CheckReady() error {
	ready, reasons, err := p.readiness()
	if err == nil && !ready {
		err = fmt.Errorf("not ready: %q", reasons)
	}
	return err
}

// WithAPIClient calls do with the project's own client of the admin API.
func WithAPIClient[T any](t testing.TB, p *POP, do func(context.Context, *api.Client) (T, error)) T {
	t.Helper()
	c, err := api.Dial(ReachableAddr(p.API), p.Token)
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

// GetJSON returns the API's answer to a GET. Unlike WithAPIClient, it never ends the test.
func GetJSON[T any](p *POP, path string) (v T, err error) {
	a, err := p.Request("GET", "/api/v1/"+path, "")
	if err == nil && a.Code != http.StatusOK {
		err = fmt.Errorf("%s: %d %s", path, a.Code, strings.TrimSpace(a.Body))
	}
	if err != nil {
		return v, err
	}
	return v, json.Unmarshal([]byte(a.Body), &v)
}

func (p *POP) Explain(t testing.TB, client string) route.Explanation {
	t.Helper()
	return WithAPIClient(t, p, func(ctx context.Context, c *api.Client) (route.Explanation, error) {
		return c.Explain(ctx, netip.MustParseAddr(client), "")
	})
}

func (p *POP) Status(t testing.TB) api.Status {
	t.Helper()
	return WithAPIClient(t, p, func(ctx context.Context, c *api.Client) (api.Status, error) { return c.Status(ctx) })
}

// Backends returns the backends that the API lists, by id.
func (p *POP) Backends(t testing.TB) map[string]api.Backend {
	t.Helper()
	list := WithAPIClient(t, p, func(ctx context.Context, c *api.Client) (api.BackendList, error) { return c.Backends(ctx) })
	byID := map[string]api.Backend{}
	for _, b := range list.Backends {
		byID[b.ID] = b
	}
	return byID
}

// WaitForEnded waits until the POP has counted exactly this many connections that
// ended for a reason. It counts an end a little later than the client sees it.
func (p *POP) WaitForEnded(t testing.TB, why string, want float64) {
	t.Helper()
	Eventually(t, WaitTimeout, func() error {
		if n := p.Metric(t, "edgeproxy_connections_ended_total", fmt.Sprintf("end=%q", why)); n != want {
			return fmt.Errorf("%v connections ended for %s, want %v", n, why, want)
		}
		return nil
	})
}

// Metric returns the sum of the samples that have all the labels, as in
// Metric(t, "edgeproxy_rows_left_out", `table="backends"`). The test ends if
// there is none.
func (p *POP) Metric(t testing.TB, name string, labels ...string) float64 {
	t.Helper()
	a := p.MustRequest(t, "GET", "/metrics", "")
	sum, found := 0.0, false
	for line := range strings.Lines(a.Body) {
		rest, ok := strings.CutPrefix(line, name)
		if !ok || rest[0] != ' ' && rest[0] != '{' || !ContainsAll(rest, labels) {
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

// WaitForNoConnections waits until the POP has no open connections.
func (p *POP) WaitForNoConnections(t testing.TB) {
	t.Helper()
	p.WaitForConnections(t, 0)
}

// WaitForConnections waits until the POP's status counts this many open connections.
func (p *POP) WaitForConnections(t testing.TB, want int64) {
	t.Helper()
	Eventually(t, WaitTimeout, func() error {
		if n := p.Status(t).Connections; n != want {
			return fmt.Errorf("%d connections are open, want %d", n, want)
		}
		return nil
	})
}

// Median returns the median of durations, for figures that are logged.
func Median(d []time.Duration) time.Duration {
	return slices.Sorted(slices.Values(d))[len(d)/2]
}
