package clustertests

import (
	"fmt"
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

func TestBanOutlivesAnUpgrade(t *testing.T) {
	t.Parallel()
	p := harness.NewPOP(t, "EDGEPROXY_APP=web")
	p.Start(t)
	p.MustRun(t, "service", "add", "web", "--http", "--mode", "tcp")
	p.MustRun(t, "route", "set", "web", "/", "--status", "200", "--rate-limit", "1/1h", "--ban", "2h")
	for _, status := range []string{"200", "429"} {
		newVisitor(t, p.Listen, false).expect(t, "http://localhost/", "", status)
	}
	p.Upgrade(t)
	if err := p.AdoptNewProcess(t); err != nil {
		t.Fatal(err)
	}
	newVisitor(t, p.Listen, false).expect(t, "http://localhost/", "", "429")
}

// TestRateLimitOverThreePOPs: POPs that are 100 ms apart count together, which three nginx do not.
func TestRateLimitOverThreePOPs(t *testing.T) {
	harness.SkipUnlessEnabled(t, "netns")
	harness.SkipUnlessEnabled(t, "servers")
	s, m := harness.NewNamespaces(t, harness.SeedOf(t), false), harness.PlanMesh(t, 3)
	for i, p := range m.POPs {
		s.Place(p)
		p.SetEnv("EDGEPROXY_PROXY_PROTOCOL", "off")
		s.SetRoundTrip(i, (i+1)%3, 100*time.Millisecond)
	}
	m.Start(t)
	for _, command := range []string{"service add web --http --mode tcp --listen :8000", "route set web /api --rate-limit 60/1m --status 200",
		"route set web /login --rate-limit 1/1h --ban 2h --status 200", "route set web /ready --status 200"} {
		if err := m.POPs[0].RunCommand(strings.Fields(command)...); err != nil {
			t.Fatal(err)
		}
	}
	var pops, nginxes []string
	for _, p := range m.POPs {
		host, _, _ := net.SplitHostPort(p.ListenAddr())
		pops, nginxes = append(pops, "http://"+host+":8000"), append(nginxes, startLimitingNginx(t))
		waitForAnswer(t, harness.WaitTimeout, pops[len(pops)-1]+"/ready", "200")
	}

	var passed, passedNginx atomic.Int32
	var clients sync.WaitGroup
	for i := range pops {
		clients.Go(func() { askForTwoMinutes(t, pops[i]+"/api", &passed) })
		clients.Go(func() { askForTwoMinutes(t, nginxes[i], &passedNginx) })
	}
	clients.Wait()
	t.Logf("%d requests pass the POPs, and %d pass nginx", passed.Load(), passedNginx.Load())
	if passed.Load() < 175 || passed.Load() > 225 || passedNginx.Load() < 500 {
		t.Error("want 175 to 225, and about 540")
	}

	const banned = "429 7" // with a Retry-After of about two hours
	waitForAnswer(t, harness.WaitTimeout, pops[0]+"/login", banned)
	began := time.Now()
	for _, p := range m.POPs[1:] {
		p.WaitFor(t, func() error { // a request of its own would cause another ban
			if list, err := p.Request(http.MethodGet, "/api/v1/clients/limited", ""); err != nil || !strings.Contains(list.Body, "banned") {
				return fmt.Errorf("%s lists %s, %v", p.Node, list.Body, err)
			}
			return nil
		})
	}
	t.Logf("the ban is at all POPs after %v", time.Since(began))
	m.POPs[0].Kill(t)
	m.POPs[0].Start(t)
	harness.Eventually(t, 15*time.Second, func() error {
		if list, err := m.POPs[0].Request(http.MethodGet, "/api/v1/clients/limited", ""); err != nil || !strings.Contains(list.Body, "banned") {
			return fmt.Errorf("after its restart the POP lists %s, %v", list.Body, err)
		}
		return nil
	})
	for _, url := range pops {
		if got := statusAndRetry(url + "/login"); !strings.HasPrefix(got, banned) {
			t.Errorf("%s answers %s", url, got)
		}
	}
}

// statusAndRetry returns the status of an answer with its Retry-After, or the error.
func statusAndRetry(url string) string {
	answer, err := (&http.Client{Timeout: harness.WaitTimeout}).Head(url)
	if err != nil {
		return err.Error()
	}
	defer answer.Body.Close()
	return fmt.Sprint(answer.StatusCode, " ", answer.Header.Get("Retry-After"))
}

func waitForAnswer(t *testing.T, within time.Duration, url, start string) {
	t.Helper()
	harness.Eventually(t, within, func() error {
		if got := statusAndRetry(url); !strings.HasPrefix(got, start) {
			return fmt.Errorf("%s answers %s, want %s", url, got, start)
		}
		return nil
	})
}

// askForTwoMinutes sends ten requests a second, and counts those that pass.
func askForTwoMinutes(t *testing.T, url string, passed *atomic.Int32) {
	for end := time.Now().Add(2 * time.Minute); time.Now().Before(end) && harness.WaitUntil(t.Context(), time.Now().Add(100*time.Millisecond)); {
		if got := statusAndRetry(url); strings.HasPrefix(got, "200") {
			passed.Add(1)
		} else if !strings.HasPrefix(got, "429") {
			t.Errorf("%s answers %s", url, got)
		}
	}
}

func startLimitingNginx(t *testing.T) (url string) {
	addr, dir := harness.FreeAddress(t), t.TempDir()
	config := filepath.Join(dir, "nginx.conf")
	harness.Overwrite(t, config, fmt.Appendf(nil, `daemon off; master_process off; pid %s/pid; events {}
http { access_log off; limit_req_zone $binary_remote_addr zone=z:1m rate=60r/m; limit_req_status 429;
	server { listen %s; root %[1]s; limit_req zone=z burst=59 nodelay; } }`, dir, addr))
	harness.StartServer(t, exec.Command("nginx", "-e", "/dev/null", "-c", config))
	harness.WaitForListener(t, addr)
	return "http://" + addr + "/nginx.conf"
}
