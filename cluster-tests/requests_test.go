package clustertests

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// shop is a mesh whose default listeners serve the site web. Its app hangs up on /checkout, breaks off its answer
// to /cut, echoes the request for /echo, and hangs up on /held when release is closed.
type shop struct {
	*harness.Mesh
	held, release chan struct{}
}

func planShop(t *testing.T, pops int, env ...string) *shop {
	env = append(env, "EDGEPROXY_APP=web", "EDGEPROXY_HTTP_ADDR=off", "EDGEPROXY_TRUSTED_FORWARDERS=127.0.0.0/8")
	return &shop{harness.PlanMesh(t, pops, env...), make(chan struct{}), make(chan struct{})}
}

func (s *shop) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch path, _, _ := strings.Cut(r.URL.Path[1:], "/"); path {
	case "held":
		close(s.held)
		<-s.release
	case "cut":
		w.Header().Set("Content-Length", "100")
		w.(http.Flusher).Flush()
	case "echo":
		if conn, _, err := w.(http.Hijacker).Hijack(); err == nil {
			fmt.Fprintf(conn, "%s %s\r\n\r\n", r.Method, r.RequestURI)
			conn.Close()
		}
	case "slow":
		<-time.After(200 * time.Millisecond)
		return
	case "checkout":
	default:
		return
	}
	panic(http.ErrAbortHandler)
}

func (s *shop) open(t *testing.T) {
	s.Start(t)
	s.POPs[0].MustRun(t, "service", "add", "web", "--http", "--mode", "tcp")
	s.POPs[0].MustRun(t, "backend", "add", "web-1", "--app", "web", "--region", "eu", "--addr", startWebApp(t, "web-1", s.ServeHTTP))
	for _, p := range s.POPs {
		v := newVisitor(t, p.Listen, false)
		p.WaitFor(t, func() error { return v.check("http://www.example.com/", "", "200", "for=203.0.113.7") })
	}
}

// postTo sends a POST for target as it is, from the client 203.0.113.7. It returns the request ID of the answer.
func postTo(t *testing.T, p *harness.POP, target string) (id string) {
	conn, err := net.Dial("tcp", p.ListenAddr())
	if err != nil {
		t.Error(err)
		return ""
	}
	defer conn.Close()
	fmt.Fprintf(conn, "POST %s HTTP/1.1\r\nHost: www.example.com\r\nX-Forwarded-For: 203.0.113.7\r\nCookie: secret\r\nUser-Agent: tester\u009b\r\n"+
		"Referer: https://search.example/find?secret\r\nConnection: close\r\nContent-Length: 6\r\n\r\nsecret", target)
	answer, _ := io.ReadAll(conn)
	if _, id, _ = strings.Cut(string(answer), "X-Request-Id: "); len(id) < 32 {
		t.Errorf("no request ID in %q", answer)
		return ""
	}
	return id[:32]
}

// browse sends n requests to each POP.
func (s *shop) browse(t *testing.T, n int) {
	var visitors sync.WaitGroup
	for _, p := range s.POPs {
		v := newVisitor(t, p.Listen, false)
		visitors.Go(func() {
			for i := 0; i < n && !t.Failed(); i++ {
				if err := v.check(fmt.Sprint("http://www.example.com/products/", i%10), "", "200"); err != nil {
					t.Error(err)
				}
			}
		})
	}
	visitors.Wait()
}

func waitForRequests(t *testing.T, p *harness.POP, args string, words ...string) (out string) {
	t.Helper()
	p.WaitFor(t, func() error {
		var stderr string
		if _, out, stderr = p.Run(t, append([]string{"requests"}, strings.Fields(args)...)...); !harness.ContainsAll(out+stderr, words) {
			return fmt.Errorf("requests %s: want %q in:\n%s%s", args, words, out, stderr)
		}
		return nil
	})
	return out
}

// TestRequestAmongMany: one 502 is found by ID and by time from another POP, also after an upgrade and a crash. With
// EDGEPROXY_TEST=long it is one of 100,000 requests, and each search takes less than a second.
func TestRequestAmongMany(t *testing.T) {
	t.Parallel()
	s := planShop(t, 3)
	s.open(t)
	asked, failing, each := s.POPs[0], s.POPs[1], harness.Rounds(50, 16_667)
	asked.SetEnv("TZ", "America/Sao_Paulo")
	s.browse(t, each)
	id, clock := postTo(t, failing, "/checkout?secret"), time.Now().In(time.FixedZone("", -3*3600)).Format("15:04")
	s.browse(t, each)
	finds := func(when string) {
		t.Helper()
		waitForRequests(t, asked, id, "/checkout") // the POPs may have to connect first
		for args, words := range map[string][]string{
			id:                           {"203.0.113.7", failing.Node, "POST www.example.com/checkout\n", "web-1, given up", "502", "the backend closed the connection"},
			"--failed --around " + clock: {"TIME(-03)", id[:8], "POST /checkout\n"},
		} {
			began := time.Now()
			expectWords(t, asked.MustRun(t, append([]string{"requests"}, strings.Fields(args)...)...), words...)
			if took := time.Since(began); harness.IsThorough() {
				if t.Logf("%s: requests %s took %s", when, args, took); took > time.Second {
					t.Error("that is too long")
				}
			}
		}
	}
	finds("at first")
	var sums api.Requests
	if err := json.Unmarshal([]byte(waitForRequests(t, asked, "--by path --path /products --json")), &sums); err != nil || len(sums.Sums) != 10 || sums.Total != int64(6*each) {
		t.Errorf("%d requests in %d sums, want %d in 10: %v", sums.Total, len(sums.Sums), 6*each, err)
	}

	late := make(chan string)
	go func() { late <- postTo(t, failing, "/held") }()
	<-s.held
	failing.Upgrade(t)
	close(s.release)
	waitForRequests(t, asked, <-late, "/held", "502") // the old process has finished it
	finds("after the upgrade")

	id = postTo(t, s.POPs[2], "/checkout")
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
	t.Parallel()
	s := planShop(t, 1)
	s.open(t)
	p := s.POPs[0]
	p.MustRun(t, "service", "set", "web", "--access-log")
	postTo(t, p, "/checkout/\u009b2J\u202e\xff?secret")
	p.ExpectLog(t, "request failed", "203.0.113.7", "POST", "www.example.com", "/checkout", "web-1: the backend closed")
	p.ExpectLog(t, "tester%C2%9B", `https://search.example/find"`)
	cut, echo := postTo(t, p, "/cut"), postTo(t, p, "/echo?secret")
	waitForRequests(t, p, cut, "200 OK, failed", "the answer broke off")
	p.WaitFor(t, func() error { return checkStored(p, echo) })
	file, _ := os.ReadFile(p.DB + ".requests")
	for _, text := range []string{string(file), waitForRequests(t, p, "--failed --json", "/checkout/%C2%9B2J%E2%80%AE%FF", echo)} {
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
	waitForRequests(t, p, cut, "keep_requests_secs is 0", "no POP")
	p.WaitFor(t, func() error {
		if _, err := os.Stat(p.DB + ".requests"); err == nil {
			return fmt.Errorf("the file is still there")
		}
		return nil
	})
}

// TestFollowRequests: --follow prints each new request once. It says what the request has waited for.
func TestFollowRequests(t *testing.T) {
	t.Parallel()
	s := planShop(t, 1)
	s.open(t)
	p, out := s.POPs[0], new(harness.LogBuffer)
	follow := p.Command("requests", "--follow", "--since", "1h", "--path", "/slow", "--json") // it may start late
	follow.Stdout, follow.Stderr = out, out
	if err := follow.Start(); err != nil {
		t.Fatal(err)
	}
	defer follow.Process.Kill()
	for range 2 {
		id := postTo(t, p, "/slow")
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
	t.Parallel()
	s := planShop(t, 1)
	p := s.POPs[0]
	if err := os.Mkdir(p.DB+".requests", 0o700); err != nil {
		t.Fatal(err)
	}
	s.open(t)
	waitForRequests(t, p, postTo(t, p, "/checkout"), "502", "cannot read its stored requests")
	p.WaitFor(t, func() error {
		if warnings := fmt.Sprint(p.Status(t).Warnings); !strings.Contains(warnings, "cannot update its file of failed and slow requests") {
			return fmt.Errorf("warnings: %s", warnings)
		}
		return nil
	})
}

// TestReleasedPOPAndRequests: an older POP is named, and stored requests outlast a rollback.
func TestReleasedPOPAndRequests(t *testing.T) {
	harness.SkipUnlessEnabled(t, "long") // it builds the released program
	t.Parallel()
	s := planShop(t, 2)
	today, old := s.POPs[0], s.POPs[1]
	old.Program = harness.BuildCommit(t, "a55a30d8")
	s.open(t)
	id := postTo(t, today, "/checkout")
	waitForRequests(t, today, "--failed", id[:8], "POP "+old.Node+" cannot answer")
	waitForRequests(t, today, "--api "+old.APIAddr(), "before 0.4, which remembers no requests")
	for _, command := range []string{"service set web --access-log", "token add developer --role requests"} {
		if code, _, stderr := today.Run(t, strings.Fields(command)...); code == 0 || !strings.Contains(stderr, "not supported by POP "+old.Node) {
			t.Errorf("%s: exit code %d, %s", command, code, stderr)
		}
	}
	today.MustRun(t, "service", "set", "web", "--access-log", "--force")
	harness.CheckReplication(t, "mixed", s.POPs...)
	newVisitor(t, old.Listen, false).expect(t, "http://www.example.com/", "", "200")

	for _, program := range []string{old.Program, ""} {
		today.Stop(t)
		today.Program = program
		today.Start(t)
	}
	old.Stop(t)
	waitForRequests(t, today, id, "/checkout", "no answer from POP "+old.Node)
}
