package operator

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// outage is an app that changes its behaviour while it has visitors. All apps speak HTTP, also behind a TCP service.
type outage struct {
	tcp      bool
	greets   bool // the app sends a line when a client connects
	polls    bool // before the outage it answers /poll once after 2.5 s, and then often at once
	backends int  // default 1; only the first one breaks
	flags    string
	broken   func(c net.Conn, r *http.Request) // what the app does in the outage; r is nil before a greeting
	visitors []guest                           // in the outage; default: known ones and new ones, of /
	want     string                            // words of the warning; "": this is noise, and must raise none
}

// guest is a visitor that comes three times a second.
type guest struct {
	from     string // "known", "new" or an address
	path     string
	patience time.Duration
	paused   bool // it does not read the body
}

// shortPatience ends a wait before the POP counts it, so that the POP must judge by the leaving.
const shortPatience = 2 * time.Second

func says(text string) func(net.Conn, *http.Request) {
	return func(c net.Conn, _ *http.Request) { io.WriteString(c, "HTTP/1.1 "+text) }
}

func hangs(c net.Conn, _ *http.Request) { io.Copy(io.Discard, c) }

func onlyGreets(c net.Conn, r *http.Request) {
	if r != nil {
		hangs(c, r)
	}
}

// onPath behaves as do on one path, and serves the others.
func onPath(path string, do func(net.Conn, *http.Request)) func(net.Conn, *http.Request) {
	return func(c net.Conn, r *http.Request) {
		if r.URL.Path == path {
			do(c, r)
		} else {
			servesPage(c, r)
		}
	}
}

var (
	servesPage = says("200 OK\r\nConnection: close\r\nContent-Length: 4\r\n\r\npage")
	says500    = says("500 Oops\r\nConnection: close\r\n\r\n")
	redirects  = func(to string) func(net.Conn, *http.Request) {
		return says("302 Found\r\nConnection: close\r\nLocation: " + to + "\r\n\r\n")
	}
	known = func(path string, patience time.Duration) guest {
		return guest{from: "known", path: path, patience: patience}
	}
)

func outages(certificate *tls.Config) map[string]outage {
	const waits = "much longer than usual"
	return map[string]outage{
		"errors":         {broken: says500, want: "status 5xx"},
		"visitors-wait":  {broken: hangs, visitors: []guest{known("/", time.Minute)}, want: waits},
		"visitors-leave": {broken: hangs, visitors: []guest{known("/cart", shortPatience)}, want: waits},
		"all-are-new":    {broken: hangs, visitors: []guest{{from: "new", path: "/cart"}}, want: waits},
		"health-answers": {broken: onPath("/cart", hangs), visitors: append(slices.Repeat([]guest{known("/", 0)}, 3), known("/cart", 0)), want: waits},
		"db-hangs":       {tcp: true, broken: hangs, want: waits},
		"db-no-greeting": {tcp: true, greets: true, broken: hangs, want: waits},
		"db-only-greets": {tcp: true, greets: true, broken: onlyGreets, want: waits},
		"db-closes":      {tcp: true, broken: func(net.Conn, *http.Request) {}, want: "does not answer"},
		"body-is-cut":    {broken: says("200 OK\r\nContent-Length: 4\r\n\r\npa"), want: "break off"},
		"body-stalls":    {broken: func(c net.Conn, r *http.Request) { says("200 OK\r\nContent-Length: 4\r\n\r\npa")(c, r); hangs(c, r) }, want: waits},
		"rejects-host":   {broken: says("400 Bad Request\r\nConnection: close\r\n\r\n"), want: "status 400"},
		"loop":           {broken: redirects("/"), want: "form a loop"},
		"loop-of-two": {broken: func(c net.Conn, r *http.Request) {
			redirects(map[string]string{"/": "/cart", "/cart": "/"}[r.URL.Path])(c, r)
		},
			visitors: []guest{known("/", 0), known("/cart", 0)}, want: "form a loop"},
		"tls-alert":         {broken: func(c net.Conn, _ *http.Request) { io.WriteString(c, "\x15\x03\x03\x00\x02\x02\x46") }, want: "seems to speak TLS"},
		"tls-silent":        {broken: func(c net.Conn, _ *http.Request) { tls.Server(c, certificate).Handshake(); c.Close() }, want: "seems to speak TLS"},
		"replay":            {flags: "--replay", broken: says("409 Elsewhere\r\nFly-Replay: region=ap\r\nConnection: close\r\n\r\n"), want: "Fly-Replay"},
		"one-of-three":      {backends: 3, broken: says500, visitors: []guest{{from: "new", path: "/"}}, want: "one-of-three-0 fails most"},
		"one-hangs":         {backends: 3, broken: hangs, visitors: []guest{known("/", 0), {from: "new", path: "/", patience: shortPatience}, {from: "new", path: "/", patience: shortPatience}}, want: "one-hangs-0 fails most"},
		"one-hangs-for-new": {backends: 3, broken: hangs, visitors: slices.Repeat([]guest{{from: "new", path: "/", patience: shortPatience}}, 3), want: "one-hangs-for-new-0 fails most"},
		"one-breaks":        {backends: 3, broken: func(net.Conn, *http.Request) {}, visitors: []guest{{from: "new", path: "/"}}, want: "the last choice"},
		"one-db-breaks":     {backends: 3, tcp: true, broken: func(net.Conn, *http.Request) {}, visitors: []guest{{from: "new", path: "/"}}, want: "the last choice"},

		"quick":               {broken: servesPage, visitors: []guest{}}, // for longestStall
		"scanner":             {broken: onPath("/.env", says500), visitors: []guest{{from: "127.0.9.9", path: "/.env"}}},
		"not-found":           {broken: says("404 Not Found\r\nConnection: close\r\n\r\n"), visitors: []guest{{from: "new", path: "/.env"}}},
		"throttled":           {broken: says("429 Slow Down\r\nConnection: close\r\n\r\n"), visitors: []guest{{from: "127.0.9.9", path: "/"}}},
		"login":               {broken: onPath("/", redirects("/login"))},
		"long-polls":          {broken: onPath("/poll", hangs), visitors: []guest{known("/poll", 3*time.Second), known("/poll", 20*time.Second)}},
		"polls-after-a-burst": {polls: true, broken: onPath("/poll", hangs), visitors: []guest{known("/poll?wait=", 7*time.Second)}},
		"hang-up":             {broken: onPath("/cart", hangs), visitors: []guest{known("/cart", 200*time.Millisecond)}},
		"idle":                {tcp: true, broken: servesPage, visitors: []guest{known("", 20*time.Second)}},
		"idle-pool":           {tcp: true, broken: func(c net.Conn, r *http.Request) { servesPage(c, r); hangs(c, r) }, visitors: []guest{{from: "known", path: "/", paused: true}}},
		"video": {broken: func(c net.Conn, r *http.Request) {
			says("200 OK\r\nContent-Length: 9999999999\r\n\r\n")(c, r)
			for piece := make([]byte, 64<<10); ; {
				if _, err := c.Write(piece); err != nil {
					return
				}
			}
		}, visitors: []guest{{from: "known", path: "/", patience: 8 * time.Second, paused: true}}},
	}
}

// serve plays a backend.
func (o outage) serve(name string, c net.Conn, broken func() bool) {
	defer c.Close()
	if broken() && (o.greets || name == "tls-silent") {
		o.broken(c, nil)
	}
	if o.greets {
		io.WriteString(c, "hello\n")
	}
	if r, err := http.ReadRequest(bufio.NewReader(c)); err == nil && broken() {
		o.broken(c, r)
	} else if err == nil {
		if r.URL.RawQuery == "wait=long" {
			harness.WaitUntil(context.Background(), time.Now().Add(2500*time.Millisecond))
		}
		servesPage(c, r)
	}
}

var (
	strangers    atomic.Uint32
	answeredLate sync.Map // the addresses at which an answer took a quarter of shortPatience
)

// looksUsual reports whether a busy machine has hidden the outage: a POP counts only waits of four times the slowest answer.
func (o outage) looksUsual(addr string) bool {
	_, late := answeredLate.Load(addr)
	return late && slices.ContainsFunc(o.visitors, func(v guest) bool { return v.patience == shortPatience })
}

// visit reports whether the visitor gets an answer. It sends nothing if its path is "".
func (o outage) visit(ctx context.Context, addr string, v guest) bool {
	n, began := strangers.Add(1), time.Now()
	from := map[string]net.IP{"known": {127, 0, 1, byte(1 + n%4)}, "new": {127, 2, byte(n >> 8), byte(n)}, "127.0.9.9": {127, 0, 9, 9}}[v.from]
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(v.patience, 10*time.Second))
	defer cancel()
	c, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: from}}).DialContext(ctx, "tcp", addr)
	if err != nil {
		return false
	}
	context.AfterFunc(ctx, func() { c.Close() })
	in := bufio.NewReader(c)
	if o.greets {
		in.ReadString('\n')
	}
	if v.path != "" {
		io.WriteString(c, "GET "+v.path+" HTTP/1.1\r\nHost: example.com\r\n\r\n")
	}
	answer, err := http.ReadResponse(in, nil)
	if err == nil && time.Since(began) >= shortPatience/4 {
		answeredLate.Store(addr, true)
	}
	if v.paused {
		<-ctx.Done()
	} else if err == nil {
		_, err = io.Copy(io.Discard, answer.Body)
	}
	return err == nil && answer.StatusCode == http.StatusOK
}

// comeOften sends the visitors until ctx ends.
func (o outage) comeOften(ctx context.Context, running *sync.WaitGroup, addr string, visitors []guest) {
	running.Go(func() {
		for harness.WaitUntil(ctx, time.Now().Add(time.Second/3)) {
			for _, v := range visitors {
				running.Go(func() { o.visit(ctx, addr, v) })
			}
		}
	})
}

// The delays by a busy machine from which a POP is right to see something else than the test plays.
const (
	shortStall = 800 * time.Millisecond // a visitor that hangs up at once seems to have waited
	longStall  = 5 * time.Second        // all apps seem to hang, and the POP seems dead
)

// longestStall returns the longest time that the machine needs for a request to a quick app, until ctx ends.
func longestStall(ctx context.Context, addr string) (longest time.Duration) {
	const pause = 200 * time.Millisecond
	for due := time.Now(); ctx.Err() == nil; due = time.Now().Add(pause) {
		harness.WaitUntil(ctx, due)
		outage{}.visit(ctx, addr, known("/", 0))
		longest = max(longest, time.Since(due))
	}
	return longest
}

// isExplainedBy reports whether a stall can cause a warning about noise.
func isExplainedBy(stall time.Duration, warning string) bool {
	isAboutWaiting := strings.Contains(warning, "wait") || strings.Contains(warning, "overloaded")
	return stall >= longStall || stall >= shortStall && isAboutWaiting
}

// TestOutagesAreNamed plays all outages at once, each with an app of its own, at one POP. Another POP names each
// within 30 s, and no noise. After the repair all warnings end. Only the variants excuse no stall of the machine.
func TestOutagesAreNamed(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Time)
	if harness.RaceDetector {
		t.Skip("with the race detector, the POP cannot keep up with the visitors")
	}
	secure := httptest.NewTLSServer(nil) // for its certificate
	secure.Close()
	all := outages(secure.TLS)
	harness.EachRelay(t, func(t *testing.T, relay string) {
		m := harness.PlanMesh(t, 2, relay, "EDGEPROXY_HEALTH_CHECK=tcp interval=30s timeout=30s", harness.LongConnectTimeout)
		m.POPs[0].Start(t)
		var broken atomic.Bool
		addrs := map[string]string{}
		for name, o := range all {
			addrs[name] = o.setUp(t, m.POPs[0], name, &broken)
		}
		m.POPs[1].Start(t) // only now, because the first POP must get the addresses
		harness.WaitForMesh(t, m.POPs...)
		warnings := func() map[string]string {
			byApp := map[string]string{}
			for _, w := range m.POPs[1].Status(t).Warnings {
				isAboutStall := w.Help == "log-lines-dropped" || strings.Contains(w.Text, "POP "+m.POPs[0].Node+" does not answer")
				if isAboutStall && !needs.IsTimed(t) {
					continue
				}
				if w.Help != "pop-fault" { // both POPs want the same addresses
					byApp[w.App] += w.Text + "\n"
				}
			}
			return byApp
		}
		harness.Eventually(t, harness.WaitTimeout, func() error {
			if left := warnings(); len(left) > 0 {
				return fmt.Errorf("before the outages: %v", left)
			}
			return nil
		})
		var running sync.WaitGroup
		defer running.Wait()
		usual := []guest{known("/", 0), {from: "new", path: "/"}}
		ctx, repair := context.WithTimeout(t.Context(), harness.TimeLimit(t, 30*time.Second))
		defer repair()
		broken.Store(true)
		for name, o := range all {
			if o.visitors == nil {
				o.visitors = usual
			}
			o.comeOften(ctx, &running, addrs[name], o.visitors)
		}
		var stall time.Duration
		if !needs.IsTimed(t) {
			running.Go(func() { stall = longestStall(ctx, addrs["quick"]) })
		}
		var alarms []string
		seen := map[string]bool{}
		for began := time.Now(); harness.WaitUntil(ctx, time.Now().Add(time.Second)); {
			for app, text := range warnings() {
				if want := all[app].want; want == "" && !seen[app] {
					seen[app] = true
					alarms = append(alarms, text)
				} else if strings.Contains(text, want) && !seen[app] {
					seen[app] = true
					t.Logf("after %.0f s: %s", time.Since(began).Seconds(), strings.TrimSpace(text))
				}
			}
		}
		running.Wait()
		t.Logf("the longest stall was %s; warnings about noise: %q", stall, alarms)
		for _, text := range alarms {
			if !isExplainedBy(stall, text) {
				t.Errorf("false alarm: %s", text)
			}
		}
		for name, o := range all {
			switch {
			case seen[name] || o.want == "":
			case stall >= longStall, o.looksUsual(addrs[name]) && !needs.IsTimed(t):
				t.Logf("%s is not judged, because its app has answered late", name)
			default:
				t.Errorf("%s: want a warning with %q, got %q", name, o.want, warnings()[name])
			}
		}
		broken.Store(false)
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		for name, o := range all {
			o.comeOften(ctx, &running, addrs[name], usual)
		}
		harness.Eventually(t, harness.TimeLimit(t, 75*time.Second), func() error {
			if left := warnings(); harness.WaitUntil(ctx, time.Now().Add(time.Second)) && len(left) > 0 {
				return fmt.Errorf("after the repair: %v", left)
			}
			return nil
		})
	})
}

// setUp adds the app at a POP, and makes its visitors known. It returns the address of its service.
func (o outage) setUp(t *testing.T, front *harness.POP, name string, broken *atomic.Bool) string {
	if !o.tcp {
		o.flags += " --http --mode tcp"
	}
	if o.want != "" { // visitors alone must show an outage; noise also meets the checks of /
		o.flags += " --health-check off"
	}
	addr := harness.FreeAddress(t)
	for i := range max(o.backends, 1) {
		at := harness.StartHandler(t, func(c *net.TCPConn) { o.serve(name, c, func() bool { return i == 0 && broken.Load() }) })
		front.MustRun(t, "backend", "add", fmt.Sprint(name, "-", i), "--app", name, "--region", "us", "--addr", at.String(), "--pop", front.Node)
	}
	front.MustRun(t, append([]string{"service", "add", name, "--listen", addr}, strings.Fields(o.flags)...)...)
	for _, path := range slices.Repeat([]string{"/", "/", "/cart"}, 8) {
		harness.Eventually(t, harness.WaitTimeout, func() error {
			if !o.visit(t.Context(), addr, known(path, 0)) {
				return errors.New(name + " is not served")
			}
			return nil
		})
	}
	if o.polls {
		o.visit(t.Context(), addr, known("/poll?wait=long", 0))
		for range 12 {
			harness.WaitUntil(t.Context(), time.Now().Add(time.Second/3))
			o.visit(t.Context(), addr, known("/poll?wait=", 0))
		}
	}
	return addr
}
