//go:build slow

package regions

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/proxy/requestlog"
)

// app is an HTTP service with --regional-queues and a port of its own, and the client that uses it.
type app struct {
	*workers
	t      *testing.T
	mesh   *farMesh
	name   string
	port   int
	client *http.Client // it opens a connection for each request, so it repeats none
}

// addApp adds a service without backends. Its requests may queue for long, and have no affinity, unless flags change that.
func (m *farMesh) addApp(t *testing.T, flags string) *app {
	n := int(m.apps.Add(1))
	a := &app{workers: newWorkers(t), t: t, mesh: m, name: fmt.Sprint("app", n), port: 9000 + n}
	a.client = &http.Client{Timeout: harness.WaitTimeout, Transport: &http.Transport{DisableKeepAlives: true}}
	a.run("service add %s --mode tcp --http --listen :%d --regional-queues --affinity-ttl 0 --queue-timeout 40s %s", a.name, a.port, flags)
	for _, p := range m.POPs {
		harness.WaitForListener(t, a.addrAt(p))
	}
	return a
}

// run runs a command at the sender, and returns when all POPs serve by it.
func (a *app) run(line string, args ...any) {
	a.t.Helper()
	harness.MustRunAt(a.t, a.mesh.sender, line, args...)
}

// addWorker starts a backend in eu, and returns its ID.
func (a *app) addWorker(flags string) (id string) {
	ln := harness.ListenAt(a.t, a.mesh.network.Host)
	id = a.addBackend(ln.Addr().String(), flags)
	a.serve(id, ln)
	return id
}

// addBackend adds the row of a backend in eu, and returns its ID.
func (a *app) addBackend(addr, flags string) (id string) {
	_, port, _ := net.SplitHostPort(addr)
	id = a.name + "-" + port
	a.run("backend add %s --app %s --region eu --pop= --addr %s %s", id, a.name, addr, flags)
	return id
}

func (a *app) addrAt(p *harness.POP) string { return fmt.Sprint(hostOf(p), ":", a.port) }

// reply is a whole response, or an error with what has arrived before it.
type reply struct {
	status int
	header http.Header
	body   string
	err    error
}

func (r reply) String() string {
	return fmt.Sprintf("status %d, body %.200q, error %v", r.status, r.body, r.err)
}

func (r reply) isOK() bool { return r.err == nil && r.status == http.StatusOK }

// open sends a request such as "GET /path" to a POP. A POST has the body "order".
func (a *app) open(ctx context.Context, p *harness.POP, request string) (*http.Response, error) {
	method, path, _ := strings.Cut(request, " ")
	var body io.Reader
	if method == http.MethodPost {
		body = strings.NewReader("order")
	}
	req, err := http.NewRequestWithContext(ctx, method, "http://"+a.addrAt(p)+path, body)
	if err != nil {
		return nil, err
	}
	return a.client.Do(req)
}

// ask is like open, and reads the response.
func (a *app) ask(ctx context.Context, p *harness.POP, request string) reply {
	res, err := a.open(ctx, p, request)
	if err != nil {
		return reply{err: err}
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	return reply{status: res.StatusCode, header: res.Header, body: string(body), err: err}
}

// askFar sends a request to the sender.
func (a *app) askFar(request string) reply { return a.ask(a.t.Context(), a.mesh.sender, request) }

// record returns what the command requests says about the request of a reply.
func (a *app) record(r reply) requestlog.Request {
	a.t.Helper()
	if r.header == nil {
		a.t.Fatalf("no response: %s", r)
	}
	var found api.Requests
	harness.Eventually(a.t, harness.WaitTimeout, func() error {
		_, out, errs := a.mesh.sender.Run(a.t, "requests", r.header.Get("X-Request-Id"), "--json")
		if err := json.Unmarshal([]byte(out), &found); err != nil || len(found.Requests) != 1 {
			return fmt.Errorf("want one request: %s%s", out, errs)
		}
		return nil
	})
	return found.Requests[0]
}

// awaitGuests waits until the sender's requests are guests, which needs the reports of the homes.
func (a *app) awaitGuests() {
	a.t.Helper()
	harness.Eventually(a.t, harness.WaitTimeout, func() error {
		if r := a.askFar("GET /"); !r.isOK() || a.record(r).Home == "" {
			return fmt.Errorf("the request was no guest: %s", r)
		}
		return nil
	})
}

// awaitHome waits until explain names a home for the sender's requests, or until it names none.
func (a *app) awaitHome(want bool) {
	a.t.Helper()
	harness.Eventually(a.t, harness.WaitTimeout, func() error {
		out := a.mesh.sender.MustRun(a.t, "explain", "192.0.2.7", "--app", a.name)
		if strings.Contains(out, "POP eu-") != want {
			return fmt.Errorf("want a home: %t; explain says: %s", want, out)
		}
		return nil
	})
}

// expectGuest checks that a request was served as a guest, and returns its record.
func (a *app) expectGuest(r reply) requestlog.Request {
	a.t.Helper()
	record := a.record(r)
	if r.err != nil || record.Failed || record.Home == "" {
		a.t.Fatalf("want a served guest: %s, %+v", r, record)
	}
	return record
}

// queuedAtHomes returns the number of requests that wait for a slot at the POPs of eu.
func (a *app) queuedAtHomes() (sum int) {
	for _, p := range a.mesh.homes {
		_, rest, _ := strings.Cut(p.MustRequest(a.t, http.MethodGet, "/metrics", "").Body, `edgeproxy_http_queued_requests{app="`+a.name+`"}`)
		var queued int
		_, _ = fmt.Sscan(rest, &queued) // an app that has never had a request has no line
		sum += queued
	}
	return sum
}

func (a *app) awaitQueued(want int) {
	a.t.Helper()
	harness.Eventually(a.t, harness.WaitTimeout, func() error {
		if got := a.queuedAtHomes(); got != want {
			return fmt.Errorf("%d requests wait at the homes, want %d", got, want)
		}
		return nil
	})
}
