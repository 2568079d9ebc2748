//go:build slow

package webapps

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestNoRequestFails: under h2load, the backends are drained and restarted, the POP that leads to one
// of them is restarted, and the POPs are upgraded three times. Every request succeeds, and every POST
// arrives once.
func TestNoRequestFails(t *testing.T) {
	needs.Declare(t, needs.Root, needs.CPU, needsNode, needs.Debian("nghttp2-client"))
	s := startSite(t, 2)
	near, far, farPOP := startNode(t, "near"), startNode(t, "far"), s.peers[0]
	s.publish("www", "--http", "--health-check", "tcp interval=1s rise=1 timeout=30s")
	s.addBackend("near", "www", near.addr)
	s.addBackend("far", "www", far.addr, "--pop", farPOP.Node)

	l := startLoad(s)
	l.waitUntilServedBy(near, far)
	for _, app := range []*countingApp{near, far} {
		l.begin("drain and restart of " + app.name)
		s.run("backend", "drain", app.name)
		s.waitForState(app.name, "draining")
		harness.Eventually(t, harness.WaitTimeout, func() error { return s.CheckConnections(app.name, 0) })
		app.kill(t)
		app.start(t)
		s.run("backend", "drain", "--off", app.name)
		l.waitUntilServedBy(near, far)
	}

	l.begin("restart of the other POP")
	farPOP.Stop(t)
	farPOP.Start(t)
	l.waitUntilServedBy(near, far)

	for i := range 3 {
		for _, p := range []*harness.POP{s.POP, farPOP} {
			l.begin(fmt.Sprintf("upgrade %d of %s", i+1, p.Node))
			p.Upgrade(t)
			if err := p.AdoptNewProcess(t); err != nil { // the old process must get rid of its clients
				t.Fatal(err)
			}
			l.waitUntilServedBy(near, far)
		}
	}

	l.stop()
	for _, c := range l.clients {
		t.Logf("%s: %d requests succeeded", c, c.succeeded.Load())
		if len(c.failures) > 0 {
			t.Errorf("%s:\n%s", c, strings.Join(c.failures, "\n"))
		}
	}
	harness.Eventually(t, harness.WaitTimeout, func() error { // the output of the apps may be late
		if got, want := len(near.received("POST"))+len(far.received("POST")), l.succeeded("POST"); got < want {
			return fmt.Errorf("the apps got %d POSTs, and the clients %d answers", got, want)
		}
		return nil
	})
	checkNoPostTwice(t, near, far)
}

// TestNodeBackendKilled: if one of two backends is killed under load, no GET fails and no POST arrives twice.
func TestNodeBackendKilled(t *testing.T) {
	needs.Declare(t, needs.Root, needsNode, needs.Debian("nghttp2-client"))
	s := startSite(t, 1)
	victim, survivor := startNode(t, "victim"), startNode(t, "survivor")
	s.publish("www", "--http")
	s.addBackend("victim", "www", victim.addr)
	s.addBackend("survivor", "www", survivor.addr)

	l := startLoad(s)
	l.waitUntilServedBy(victim, survivor)
	l.begin("kill")
	victim.kill(t)
	l.waitUntilServedBy(survivor)
	l.stop()
	for _, c := range l.clients {
		if c.method == "GET" && len(c.failures) > 0 {
			t.Errorf("%s:\n%s", c, strings.Join(c.failures, "\n"))
		}
	}
	checkNoPostTwice(t, victim, survivor)
}

func checkNoPostTwice(t *testing.T, a, b *countingApp) {
	ids := slices.Sorted(slices.Values(append(a.received("POST"), b.received("POST")...)))
	if all, distinct := len(ids), len(slices.Compact(ids)); distinct != all {
		t.Errorf("%d POSTs have arrived, but only %d different ones", all, distinct)
	}
}

// load is h2load with GET and POST, by HTTP/1.1 and HTTP/2.
type load struct {
	site    *site
	clients []*loadClient
	event   atomic.Value // a string for the reports of failures
	stop    func()       // waits for the requests that have begun
}

// loadClient runs h2load again and again.
type loadClient struct {
	method    string
	http2     bool
	succeeded atomic.Int64
	failures  []string // read them after load.stop
}

func (c *loadClient) String() string {
	if c.http2 {
		return c.method + " by HTTP/2"
	}
	return c.method + " by HTTP/1.1"
}

func startLoad(s *site) *load {
	l := &load{site: s, clients: []*loadClient{{method: "GET"}, {method: "POST"}, {method: "GET", http2: true}, {method: "POST", http2: true}}}
	l.begin("start")
	body := filepath.Join(s.t.TempDir(), "body")
	harness.Overwrite(s.t, body, []byte(strings.Repeat("an order ", 200)))
	var stopping atomic.Bool
	var running sync.WaitGroup
	for _, c := range l.clients {
		running.Go(func() {
			for !stopping.Load() {
				if err := c.runOnce(s.ip, body); err != nil {
					c.failures = append(c.failures, fmt.Sprintf("during the %s: %v", l.event.Load(), err))
				}
			}
		})
	}
	l.stop = func() {
		stopping.Store(true)
		running.Wait()
	}
	s.t.Cleanup(l.stop)
	return l
}

func (l *load) begin(event string) {
	l.site.t.Log(event)
	l.event.Store(event)
}

func (l *load) succeeded(method string) (n int) {
	for _, c := range l.clients {
		if c.method == method {
			n += int(c.succeeded.Load())
		}
	}
	return n
}

// waitUntilServedBy waits until each app has got 100 more POSTs.
func (l *load) waitUntilServedBy(apps ...*countingApp) {
	l.site.t.Helper()
	for _, app := range apps {
		app.waitForCount(l.site.t, "POST", len(app.received("POST"))+100)
	}
}

var h2loadSummary = regexp.MustCompile(`requests: (\d+) total, (\d+) started, \d+ done, (\d+) succeeded.*\nstatus codes: (\d+) 2xx.*`)

// runOnce sends 200 requests over 4 connections, and returns an error if one of them fails.
//
// After a GOAWAY, h2load opens no new HTTP/2 connection, and counts the requests that it has not sent
// as failed. So with HTTP/2 only the requests count that it has started.
func (c *loadClient) runOnce(ip, bodyFile string) error {
	args := []string{"--requests=200", "--clients=4", "--connection-inactivity-timeout=30", "--connect-to=" + ip + ":443", "https://www.example.com/count"}
	if !c.http2 {
		args = append(args, "--h1")
	}
	if c.method == "POST" {
		args = append(args, "--data="+bodyFile)
	}
	out, err := exec.Command("h2load", args...).CombinedOutput()
	found := h2loadSummary.FindStringSubmatch(string(out))
	if err != nil || found == nil {
		return fmt.Errorf("h2load: %v: %s", err, out)
	}
	total, started, succeeded, status2xx := found[1], found[2], found[3], found[4]
	n, _ := strconv.Atoi(succeeded) // digits
	c.succeeded.Add(int64(n))
	if succeeded != started || status2xx != started || started != total && (!c.http2 || n < 4) {
		return fmt.Errorf("%s", strings.ReplaceAll(found[0], "\n", "; "))
	}
	return nil
}
