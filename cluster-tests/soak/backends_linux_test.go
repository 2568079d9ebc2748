//go:build slow

package soak

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
	"golang.org/x/sys/unix"
)

// backend is a web server with an agent.
type backend struct {
	*harness.Sleeper
	soak       *soak
	app        *app
	region     string
	isPrivate  bool // only the POPs of its region connect to it
	agent      *harness.Agent
	agentFlags []string

	mu   sync.Mutex
	open []*request
}

// request is a request at a backend.
type request struct {
	pops    []string // the client's POP, and the one that has connected to the backend
	picker  string   // the one of them that has taken the slot
	sent    string   // the time of day; a request from before an upgrade has come through the old process
	arrived time.Time
	conn    *net.TCPConn
}

func (r *request) String() string {
	return fmt.Sprintf("\n  a slot of %s since %s, for a client of %s since %s", r.picker, clock(r.arrived), r.pops[0], r.sent)
}

// isClosed reports whether the request's connection has ended. It asks the kernel, because the server notices that later.
func (r *request) isClosed() bool {
	isOpen := false
	if raw, err := r.conn.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { // it fails if the server has closed the connection
			info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
			isOpen = err == nil && info.State == unix.BPF_TCP_ESTABLISHED
		})
	}
	return !isOpen
}

// addBackend starts a backend and its agent, which prefers the POPs of its region.
func (s *soak) addBackend(a *app, region string, agentFlags ...string) {
	id := fmt.Sprintf("%s-%s-%d", a.name, region, len(s.backends)+1)
	b := &backend{Sleeper: harness.NewSleeper(s.t, id, s.network.Host), soak: s, app: a, region: region}
	b.isPrivate = slices.Contains(agentFlags, "--private")
	b.Handler, b.OnStopCommand = b, b.noteStopCommand
	var near, far []string
	for _, p := range s.pops {
		if p.region == region {
			near = append(near, p.APIAddr())
		} else {
			far = append(far, p.APIAddr())
		}
	}
	b.agentFlags = append(agentFlags, "--app", a.name, "--region", region, "--addr", b.Addr, "--pop", strings.Join(append(near, far...), ","))
	if a.sleeps {
		b.agentFlags = append(b.agentFlags, "--start", b.StartCommand(), "--stop", b.StopCommand(), "--sleep-after", sleepAfter.String())
	}
	b.startServer()
	b.startAgent()
	s.backends = append(s.backends, b)
}

// startServer starts the server, unless that is left to its agent.
func (b *backend) startServer() {
	if b.app.sleeps {
		return
	}
	if err := b.Start(); err != nil {
		b.soak.t.Fatal(err)
	}
}

func (b *backend) startAgent() {
	b.agent = harness.StartAgentWithToken(b.soak.t, b.ID, b.soak.token, b.agentFlags...)
	b.soak.keepLog(b.ID, b.agent.Log)
}

// ServeHTTP works for the time in the parameter "work", or until the connection ends. For a room, it sends an event
// stream meanwhile.
func (b *backend) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get(httpmsg.CheckHeader) != "" { // a POP's probe is a health check, so it takes no slot
		return
	}
	_, _ = io.Copy(io.Discard, r.Body) // only then does the server notice the end of the connection
	query := r.URL.Query()
	if r.Method == http.MethodPost && b.soak.journal.addPOST(query.Get("id")) {
		b.soak.journal.add(finding{counter: doubledPOSTs, subject: b.ID, at: time.Now(), text: fmt.Sprintf("%s got %s, which had run before", b.ID, r.URL)})
	}
	req := &request{pops: []string{query.Get("pop"), b.soak.popAt(r.RemoteAddr)}, sent: query.Get("sent"), conn: harness.ConnOf(r)}
	b.admit(req)
	b.noteFallback(req)
	defer b.release(req) // the server sends the response after this, so the POP still holds the slot

	w.Header().Set("Server", b.ID)
	if query.Has("room") {
		w.Header().Set("Content-Type", "text/event-stream")
		fmt.Fprint(w, ": welcome\n\n")
		w.(http.Flusher).Flush()
	}
	work, _ := time.ParseDuration(query.Get("work")) // the clients send valid ones
	pause(r.Context(), work)
	if b.app != chat && rand.IntN(100) == 0 { // this tempts the POP to repeat the request
		b.soak.journal.count("dropped requests")
		panic(http.ErrAbortHandler)
	}
}

// admit counts a request until release, and notes it if it passes the limit.
func (b *backend) admit(r *request) {
	j := b.soak.journal
	clientPOP, lastPOP := r.pops[0], r.pops[1]
	if clientPOP != lastPOP {
		j.count("requests for " + b.app.name + " through a second POP")
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	r.picker, r.arrived = lastPOP, time.Now()
	if b.isPrivate { // the last POP is only a gateway
		r.picker = clientPOP
	}
	if b.app.hard == 0 {
		b.open = append(b.open, r)
		return
	}
	b.open = append(slices.DeleteFunc(b.open, (*request).isClosed), r)
	j.count(passedLimits.total)
	if len(b.open) == b.app.hard {
		j.count("requests that filled a backend of " + b.app.name)
	}
	if len(b.open) > b.app.hard {
		open := slices.Clone(b.open)
		text := fmt.Sprintf("%s has the limit %d, and had %d requests: %v", b.ID, b.app.hard, len(open), open)
		j.add(finding{passedLimits, b.ID, r.arrived, text, func(h history) string { return h.allowLoad(b, open) }})
	}
}

// noteFallback notes a request for model that has come to the fallback.
func (b *backend) noteFallback(r *request) {
	j := b.soak.journal
	if b.app == model || b.app == spare {
		j.count(fallbacks.total)
	}
	if b.app == spare {
		j.count("requests that the fallback served")
		text := fmt.Sprintf("%s got a request for model: %v", b.ID, r)
		j.add(finding{fallbacks, b.ID, r.arrived, text, func(h history) string { return h.allowFallback(b.soak.backendOf(model), r) }})
	}
}

func (b *backend) release(r *request) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.open = slices.DeleteFunc(b.open, func(other *request) bool { return other == r })
}

func (b *backend) openRequests() []*request {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(b.open), (*request).isClosed)
}

func (b *backend) noteStopCommand() {
	now := time.Now()
	b.soak.journal.count(stoppedJobs.total)
	for _, job := range b.openRequests() {
		text := fmt.Sprintf("%s was stopped during a job: %v", b.ID, job)
		b.soak.journal.add(finding{stoppedJobs, b.ID, now, text, func(h history) string { return h.allowStop(job, now) }})
	}
}

// backendOf returns the first backend of an app.
func (s *soak) backendOf(a *app) *backend {
	return s.backends[slices.IndexFunc(s.backends, func(b *backend) bool { return b.app == a })]
}

// popAt returns the name of the POP that has the address of a connection's end. Only POPs connect to the backends.
func (s *soak) popAt(addr string) string {
	for _, p := range s.pops {
		if strings.HasPrefix(addr, p.host+":") {
			return p.name
		}
	}
	s.t.Errorf("a backend has a connection from %s, which is no POP", addr)
	return ""
}

// gatewaysOf returns the POPs through which the others reach a private backend. It returns nil for other backends.
func (s *soak) gatewaysOf(id string) (names []string) {
	b := s.backends[slices.IndexFunc(s.backends, func(b *backend) bool { return b.ID == id })]
	for _, p := range s.pops {
		if b.isPrivate && p.region == b.region {
			names = append(names, p.name)
		}
	}
	return names
}
