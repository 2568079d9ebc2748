package sites

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestRequestAmongMany: one 502 is found by ID and by time from another POP, also after an upgrade and a crash. In the
// long form it is one of 100,000 requests. Each search takes less than a second.
func TestRequestAmongMany(t *testing.T) {
	needs.Declare(t, needs.CPU, needs.Stopwatch)
	s := harness.PlanShop(t, 3, "EDGEPROXY_LOG_LEVEL=info", harness.LongConnectTimeout)
	s.Open(t)
	asked, failing, each := s.POPs[0], s.POPs[1], harness.Rounds(50, 16_667)
	asked.SetEnv("TZ", "America/Sao_Paulo")
	s.Browse(t, each)
	localTime := func() string { return time.Now().In(time.FixedZone("", -3*3600)).Format("15:04") }
	id, clock := harness.PostTo(t, failing, "/checkout?secret"), localTime()
	s.Browse(t, each)
	finds := func(when string) {
		t.Helper()
		waitForOutput(t, asked, "requests "+id, "/checkout") // the POPs may have to connect first
		for args, words := range map[string][]string{
			id:                           {"203.0.113.7", failing.Node, "POST www.example.com/checkout\n", "web-1, given up", "502", "the backend closed the connection"},
			"--failed --around " + clock: {"TIME(-03)", id[:8], "POST /checkout\n"},
		} {
			began := time.Now()
			waitForOutput(t, asked, "requests "+args, words...)
			if took := time.Since(began); took > harness.TimeLimit(t, time.Second) {
				t.Errorf("%s: requests %s took %s, want at most a second", when, args, took)
			}
		}
	}
	finds("at first")
	asked.WaitFor(t, func() error { // a POP that answers late is left out
		var sums api.Requests
		out := waitForOutput(t, asked, "requests --by path --path /products --json")
		if err := json.Unmarshal([]byte(out), &sums); err != nil || len(sums.Sums) != 10 || sums.Total != int64(6*each) {
			return fmt.Errorf("%d requests in %d sums, want %d in 10: %v", sums.Total, len(sums.Sums), 6*each, err)
		}
		return nil
	})

	late := make(chan string)
	go func() { late <- harness.PostTo(t, failing, "/held") }()
	<-s.Held
	failing.Upgrade(t)
	close(s.Release)
	waitForOutput(t, asked, "requests "+<-late, "/held", "502") // the old process has finished it
	finds("after the upgrade")

	id, clock = harness.PostTo(t, s.POPs[2], "/checkout"), localTime()
	failing = s.POPs[2]
	failing.WaitFor(t, func() error { return checkStored(failing, id) })
	failing.Kill(t)
	failing.Start(t)
	finds("after a crash")
}

func checkStored(p *harness.POP, id string) error {
	if content, err := os.ReadFile(p.DB + ".requests"); !strings.Contains(string(content), id) {
		return fmt.Errorf("the file lacks %s: %v", id, err)
	}
	return nil
}

// TestRequestsKeepSecrets: nothing has a query, cookie, body or control character, and the role read sees no path or client.
func TestRequestsKeepSecrets(t *testing.T) {
	needs.Declare(t, needs.Time)
	s := harness.PlanShop(t, 1)
	s.Open(t)
	p := s.POPs[0]
	p.MustRun(t, "service", "set", "web", "--access-log")
	harness.PostTo(t, p, "/checkout/\u009b2J\u202e\xff?secret")
	p.ExpectLog(t, "request failed", "203.0.113.7", "POST", "www.example.com", "/checkout", "web-1: the backend closed")
	p.ExpectLog(t, "tester%C2%9B", `https://search.example/find"`)
	cut, echo := harness.PostTo(t, p, "/cut"), harness.PostTo(t, p, "/echo?secret")
	waitForOutput(t, p, "requests "+cut, "200 OK, failed", "the response broke off")
	p.WaitFor(t, func() error { return checkStored(p, echo) })
	file, _ := os.ReadFile(p.DB + ".requests")
	for _, text := range []string{string(file), waitForOutput(t, p, "requests --failed --json", "/checkout/%C2%9B2J%E2%80%AE%FF", echo)} {
		if strings.Contains(text, "secret") {
			t.Errorf("a secret is kept: %q", text)
		}
	}

	for role, allowed := range map[string][]string{"read": {"by=status", "by=backend", "by=minute&app=web"}, "agent": {}, "requests": nil} {
		token := "Authorization: Bearer " + strings.TrimSpace(p.MustRun(t, "token", "add", role, "--role", role))
		for _, query := range []string{"", "id=" + cut, "by=path", "by=client", "by=status&path=/c", "by=status&client=203.0.113.7", "by=status&host=a", "by=status", "by=backend", "by=minute&app=web"} {
			res := p.MustRequest(t, "GET", "/api/v1/requests?"+query, "", token)
			if want := allowed == nil || slices.Contains(allowed, query); (res.Code == http.StatusOK) != want || role == "read" && strings.Contains(res.Body, "203.0") {
				t.Errorf("role %s, %s: %d %s", role, query, res.Code, res.Body)
			}
		}
	}

	p.Stop(t)
	p.SetEnv("EDGEPROXY_KEEP_REQUESTS_SECS", "0")
	p.Start(t)
	waitForOutput(t, p, "requests "+cut, "keep_requests_secs is 0", "no POP")
	p.WaitFor(t, func() error {
		if _, err := os.Stat(p.DB + ".requests"); err == nil {
			return fmt.Errorf("the file is still there")
		}
		return nil
	})
}

// TestFollowRequests: --follow prints each new request once. It says what the request has waited for.
func TestFollowRequests(t *testing.T) {
	needs.Declare(t, needs.Time)
	s := harness.PlanShop(t, 1)
	s.Open(t)
	p, out := s.POPs[0], new(harness.LogBuffer)
	follow := p.Command("requests", "--follow", "--since", "1h", "--path", "/slow", "--json") // it may start late
	follow.Stdout, follow.Stderr = out, out
	if err := follow.Start(); err != nil {
		t.Fatal(err)
	}
	defer follow.Process.Kill()
	for range 2 {
		id := harness.PostTo(t, p, "/slow")
		p.WaitFor(t, func() error { return out.CheckLine(id) })
	}
	_ = follow.Process.Signal(syscall.SIGINT)
	if err := follow.Wait(); err != nil || strings.Count(out.String(), "\n") != 2 {
		t.Fatalf("%v: %s", err, out)
	}
	var waited struct {
		App   float64 `json:"wait_app_ms"`
		Place float64 `json:"wait_place_ms"`
	}
	if err := json.NewDecoder(strings.NewReader(out.String())).Decode(&waited); err != nil || waited.App < 200 || waited.Place > 0 {
		t.Errorf("%v: %s", err, out)
	}
}

// TestRequestsThatCannotBeStored: status says so, and the requests are found all the same.
func TestRequestsThatCannotBeStored(t *testing.T) {
	needs.Declare(t, needs.Time)
	s := harness.PlanShop(t, 1)
	p := s.POPs[0]
	harness.Mkdir(t, p.DB+".requests")
	s.Open(t)
	waitForOutput(t, p, "requests "+harness.PostTo(t, p, "/checkout"), "502", "cannot read its stored requests")
	harness.WaitForWarning(t, p, true, "cannot update its files of requests and traffic")
}

// TestRequestsOutlastARollback: the last release finds a request that this one has stored, and the reverse. A POP that
// does not answer is named.
func TestRequestsOutlastARollback(t *testing.T) {
	needs.Declare(t, needs.Time)
	s := harness.PlanShop(t, 2)
	p, other := s.POPs[0], s.POPs[1]
	s.Open(t)
	var id string
	for _, program := range []string{harness.BuildCommit(t, harness.LastRelease), harness.Binary} {
		id = harness.PostTo(t, p, "/checkout")
		p.Stop(t)
		p.Program = program
		p.Start(t)
		waitForOutput(t, other, "requests "+id, "/checkout", "502")
	}
	other.Stop(t)
	waitForOutput(t, p, "requests "+id, "/checkout", "no answer from POP "+other.Node)
}
