package operator

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestVisitorsFareWorse breaks parts of a site at one POP, and asks another as a monitor does.
func TestVisitorsFareWorse(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 2, "EDGEPROXY_HTTP_ADDR=off")
	front, asked, addr := m.POPs[0], m.POPs[1], harness.FreeAddress(t)
	front.MustRun(t, "backend", "add", "b", "--app", "shop", "--pop", asked.Node, "--region", "us", "--addr", harness.StartWebApp(t, "b", func(http.ResponseWriter, *http.Request) {}))
	asked.Signal(t, syscall.SIGSTOP) // front must get the address
	front.MustRun(t, "service", "add", "shop", "--website", "--host", "a.test,b.test", "--cert", "self-signed", "--listen", addr)
	asked.Signal(t, syscall.SIGCONT)

	var visits atomic.Int64
	var distrusts atomic.Bool
	var visitors sync.WaitGroup
	t.Cleanup(visitors.Wait)
	visitors.Go(func() {
		for harness.WaitUntil(t.Context(), time.Now().Add(25*time.Millisecond)) {
			n := visits.Add(1)
			page, dialer := []string{"a.test/", "a.test/cart", "a.test/shop", "a.test/old", "b.test/"}[n%5], net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IP{127, 0, 1, byte(1 + n%23)}}}
			client := http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{DisableKeepAlives: true,
				TLSClientConfig: &tls.Config{InsecureSkipVerify: page != "b.test/" || !distrusts.Load()},
				DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
					return dialer.DialContext(ctx, network, addr)
				}}}
			if answer, err := client.Get("https://" + page); err == nil {
				answer.Body.Close()
			}
		}
	})
	// expect waits for more visits, and then for one outage with these words, or for none.
	expect := func(more int64, words ...string) {
		t.Helper()
		enough := visits.Load() + more
		harness.Eventually(t, 2*time.Minute, func() error {
			harness.WaitUntil(t.Context(), time.Now().Add(time.Second))
			code, out, _ := asked.Run(t, "status", "--fail-on", "outage")
			all, faults := strings.Count(out, "(outage)"), strings.Count(out, "#pop-fault (outage)") // both POPs want the address
			if visits.Load() < enough || code != 3*min(all, 1) || all-faults != min(len(words), 1) || !harness.ContainsAll(out, words) {
				return fmt.Errorf("want %q, got exit code %d and\n%s", words, code, out)
			}
			t.Log(strings.Split(out, "\n\n")[0])
			return nil
		})
	}
	expect(400)
	front.MustRun(t, "route", "set", "shop", "/old", "--status", "410")
	front.MustRun(t, "route", "set", "shop", "/cart", "--allow", "192.0.2.0/24")
	expect(0, "at "+front.Node+" for /cart in", "status 403", "after the change "+front.Node, "requests --app shop --status 403 --path /cart")
	if out := asked.MustRun(t, "status"); strings.Contains(out, "edgeproxy undo") {
		t.Errorf("status offers an undo that opens a restricted path:\n%s", out)
	}
	front.Upgrade(t)
	if err := front.AdoptNewProcess(t); err != nil {
		t.Fatal(err)
	}
	expect(200, "for /cart in")
	asked.MustRun(t, "service", "accept", "shop")
	expect(400)
	distrusts.Store(true)
	expect(0, "for b.test in", "TLS handshake fails")
	distrusts.Store(false)
	expect(0)
	front.Signal(t, syscall.SIGSTOP)
	defer front.Signal(t, syscall.SIGCONT)
	expect(0, "POP "+front.Node+" does not answer")
}
