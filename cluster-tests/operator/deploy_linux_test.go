package operator

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// startVersion runs a version of an app in a network namespace, or in that of the test if netns is "". It responds
// with its name, and fails the requests for the path broken. The version "hangs up" sends no response then.
// Each switches protocols for /socket.
func startVersion(t *testing.T, netns, addr, name, broken string) (stop func()) {
	t.Helper()
	listen := func() (net.Listener, error) { return harness.ListenIn(netns, addr) }
	if netns == "" {
		listen = func() (net.Listener, error) { return net.Listen("tcp", addr) }
	}
	ln, err := listen()
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case broken:
			if name == "hangs up" {
				panic(http.ErrAbortHandler)
			}
			w.WriteHeader(http.StatusInternalServerError)
		case "/socket":
			echoAsWebSocket(w)
		default:
			fmt.Fprint(w, "version ", name)
		}
	})}
	go server.Serve(ln)
	stop = func() { server.Close() }
	t.Cleanup(stop)
	return stop
}

// deployed is the output of "edgeproxy deploy --json".
type deployed struct {
	Result, Reason, Change string
	Serving, Idle          []api.ReleaseBackend
}

// expectDeploy runs a deploy, and checks its result, its exit code and the words of its reason.
func expectDeploy(t *testing.T, p *harness.POP, args, result string, words ...string) (got deployed) {
	t.Helper()
	code, out, progress := p.Run(t, strings.Fields("deploy --json "+args)...)
	err := json.Unmarshal([]byte(out), &got)
	wantCode := map[string]int{"released": 0, "not switched": 1, "taken back": 1, "unfinished": 3}[result]
	hasLists := got.Serving != nil && got.Idle != nil
	if err != nil || code != wantCode || got.Result != result || !hasLists || !harness.ContainsAll(got.Reason, words) {
		t.Fatalf("deploy %s exits with %d, want %d and %q with %q:\n%s%s", args, code, wantCode, result, words, progress, out)
	}
	return got
}

func (d deployed) expectServing(t *testing.T, want ...string) {
	t.Helper()
	if !slices.EqualFunc(d.Serving, want, func(b api.ReleaseBackend, id string) bool { return b.ID == id }) {
		t.Errorf("%+v serve, want %q", d.Serving, want)
	}
}

// failure is a request that has failed.
type failure struct {
	at  time.Time
	err error
}

// shopDuring returns the failures of visitors who ask for a page and order, ten times a second at each address.
func shopDuring(t *testing.T, addrs []string, event func()) (failures []failure) {
	var mu sync.Mutex
	var visitors, warm sync.WaitGroup
	defer visitors.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	for _, addr := range addrs {
		for path, body := range map[string]string{"/": "", "/orders": "a book"} {
			warm.Add(1)
			visitors.Go(func() {
				visitor, pace := harness.NewVisitor(t, addr, false), time.Tick(100*time.Millisecond)
				for sent := 1; ctx.Err() == nil; sent++ {
					if err := visitor.Check("http://shop.test"+path, body, "200 OK", "version"); err != nil {
						mu.Lock()
						failures = append(failures, failure{time.Now(), err})
						mu.Unlock()
					}
					if sent == 20 {
						warm.Done()
					}
					<-pace
				}
			})
		}
	}
	warm.Wait()
	event()
	stop()
	visitors.Wait()
	return failures
}

func TestDeployToThreeFarPOPs(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Root, needs.Debian("iproute2"))
	network, m := harness.NewNamespaces(t, harness.SeedOf(t), false), harness.PlanMesh(t, 3)
	network.Env = []string{"EDGEPROXY_PROXY_PROTOCOL=off", "EDGEPROXY_APP=web", "EDGEPROXY_HTTP_ADDR=off", "EDGEPROXY_TRUSTED_FORWARDERS=" + network.Host}
	for i, p := range m.POPs {
		network.Place(p)
		network.SetRoundTrip(i, (i+1)%3, 150*time.Millisecond)
	}
	m.Start(t)
	startAtEach := func(port, name, broken string) (stop func()) {
		var stops []func()
		for _, p := range m.POPs {
			stops = append(stops, startVersion(t, p.Netns, "127.0.0.1:"+port, name, broken))
		}
		return func() {
			for _, stop := range stops {
				stop()
			}
		}
	}
	first, stopV1 := m.POPs[0], startAtEach("3000", "v1", "")
	harness.MustRunAt(t, first, "service add web --http --mode tcp --health-check tcp")
	var addrs []string
	for _, p := range m.POPs {
		harness.MustRunAt(t, p, "backend add web-%s --app web --addr 127.0.0.1:3000 --wait 60s", p.Setting("EDGEPROXY_REGION"))
		addrs = append(addrs, p.ListenAddr())
	}
	expectVersion := func(name string) {
		t.Helper()
		for _, addr := range addrs {
			harness.NewVisitor(t, addr, false).Expect(t, "http://shop.test/orders", "a book", "version "+name)
		}
	}

	startAtEach("3001", "v2", "")
	failures := shopDuring(t, addrs, func() {
		expectDeploy(t, first, "web --port 3001 --watch 2s", "released").expectServing(t, "web-eu-3001", "web-sa-3001", "web-us-3001")
		stopV1()
		expectVersion("v2")
		for _, p := range m.POPs {
			p.WaitFor(t, func() error { return p.CheckVerdicts("web-"+p.Setting("EDGEPROXY_REGION"), false, 1) })
		}
	})
	if len(failures) > 0 {
		t.Errorf("%d requests fail in a good deploy, first: %v", len(failures), failures[0].err)
	}
	for _, p := range m.POPs {
		if warnings := p.Status(t).Warnings; len(warnings) > 0 {
			t.Errorf("%s warns with the old version stopped: %+v", p.Node, warnings)
		}
	}

	stopV3 := startAtEach("3002", "v3", "/orders")
	var bad deployed
	failures = shopDuring(t, addrs, func() {
		bad = expectDeploy(t, first, "web --port 3002 --watch 2s", "taken back", "requests for /orders failed")
	})
	took := failures[len(failures)-1].at.Sub(failures[4].at)
	t.Logf("%d orders have failed, the last %v after the fifth", len(failures), took)
	if took > harness.TimeLimit(t, 3*time.Second) {
		t.Error("want at most 3 s")
	}
	expectVersion("v2")
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	history := m.POPs[2].MustRun(t, "history")
	if len(harness.LinesWith(history, "deploy")) != 2 || len(harness.LinesWith(history, bad.Change, "taken back")) != 1 {
		t.Errorf("want one entry for each deploy, and %s as taken back:\n%s", bad.Change, history)
	}

	stopV3()
	startAtEach("3002", "v4", "")
	failures = shopDuring(t, addrs, func() { expectDeploy(t, m.POPs[1], "web --port 3002 --watch 2s", "released") })
	if len(failures) > 0 {
		t.Errorf("%d requests fail in the deploy of the fix, first: %v", len(failures), failures[0].err)
	}
	expectVersion("v4")
}
