package sites

import (
	"fmt"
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

func TestBanOutlivesAnUpgrade(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.NewPOP(t, "EDGEPROXY_APP=web")
	p.Start(t)
	p.MustRun(t, "service", "add", "web", "--http", "--mode", "tcp")
	p.MustRun(t, "route", "set", "web", "/", "--status", "200", "--rate-limit", "1/1h", "--ban", "2h")
	for _, status := range []string{"200", "429"} {
		harness.NewVisitor(t, p.Listen, false).Expect(t, "http://localhost/", "", status)
	}
	p.Upgrade(t)
	if err := p.AdoptNewProcess(t); err != nil {
		t.Fatal(err)
	}
	harness.NewVisitor(t, p.Listen, false).Expect(t, "http://localhost/", "", "429")
}

// TestRateLimitOverThreePOPs: POPs that are 100 ms apart count together. Each on its own would let 180 requests pass.
func TestRateLimitOverThreePOPs(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Root, needs.Debian("iproute2", "nftables"))
	s, m := harness.NewNamespaces(t, harness.SeedOf(t), false), harness.PlanMesh(t, 3)
	for i, p := range m.POPs {
		s.Place(p)
		p.SetEnv("EDGEPROXY_PROXY_PROTOCOL", "off")
		s.SetRoundTrip(i, (i+1)%3, 100*time.Millisecond)
	}
	m.Start(t)
	for _, command := range []string{"service add web --http --mode tcp --listen :8000", "route set web /api --rate-limit 60/1m --status 200",
		"route set web /login --rate-limit 1/1h --ban 2h --status 200", "route set web /ready --status 200"} {
		m.POPs[0].MustRun(t, strings.Fields(command)...)
	}
	var pops []string
	for _, p := range m.POPs {
		host, _, _ := net.SplitHostPort(p.ListenAddr())
		pops = append(pops, "http://"+host+":8000")
		waitForAnswer(t, pops[len(pops)-1]+"/ready", "200")
	}

	var asked, passed atomic.Int32
	var clients sync.WaitGroup
	for _, url := range pops {
		clients.Go(func() { askForTwoMinutes(t, url+"/api", &asked, &passed) })
	}
	clients.Wait()
	t.Logf("%d of %d requests pass", passed.Load(), asked.Load())
	if passed.Load() < 175 || passed.Load() > 225 || asked.Load() < 500 {
		t.Error("want 175 to 225 of at least 500")
	}

	const banned = "429 7" // with a Retry-After of about two hours
	waitForAnswer(t, pops[0]+"/login", banned)
	waitForBan(t, m.POPs[1])
	waitForBan(t, m.POPs[2])
	m.POPs[0].Kill(t)
	m.POPs[0].Start(t)
	waitForBan(t, m.POPs[0])
	for _, url := range pops {
		if got := statusAndRetry(url + "/login"); !strings.HasPrefix(got, banned) {
			t.Errorf("%s answers %s", url, got)
		}
	}
}

// waitForBan asks the API, because a request to the site would cause another ban.
func waitForBan(t *testing.T, p *harness.POP) {
	t.Helper()
	harness.Eventually(t, harness.TimeLimit(t, 15*time.Second), func() error {
		if list, err := p.Request(http.MethodGet, "/api/v1/clients/limited", ""); err != nil || !strings.Contains(list.Body, "banned") {
			return fmt.Errorf("%s lists %s, %v", p.Node, list.Body, err)
		}
		return nil
	})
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

func waitForAnswer(t *testing.T, url, start string) {
	t.Helper()
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if got := statusAndRetry(url); !strings.HasPrefix(got, start) {
			return fmt.Errorf("%s answers %s, want %s", url, got, start)
		}
		return nil
	})
}

// askForTwoMinutes sends ten requests a second, and counts those that pass.
func askForTwoMinutes(t *testing.T, url string, asked, passed *atomic.Int32) {
	for end := time.Now().Add(2 * time.Minute); time.Now().Before(end) && harness.WaitUntil(t.Context(), time.Now().Add(100*time.Millisecond)); {
		asked.Add(1)
		if got := statusAndRetry(url); strings.HasPrefix(got, "200") {
			passed.Add(1)
		} else if !strings.HasPrefix(got, "429") {
			t.Errorf("%s answers %s", url, got)
		}
	}
}
