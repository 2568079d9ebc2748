//go:build slow

package soak

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
)

// backend is a web server with an agent. Only those of the app jobs sleep.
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
	arrived time.Time
	closed  atomic.Pointer[time.Time] // when its connection ended, if that was before the response
}

func (r *request) String() string { return fmt.Sprint(clock(r.arrived), " by ", r.pops) }

func (r *request) wasClosedBy(t time.Time) bool {
	closed := r.closed.Load()
	return closed != nil && closed.Before(t)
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
	if a == jobs {
		b.agentFlags = append(b.agentFlags, "--start", b.StartCommand(), "--stop", b.StopCommand(), "--sleep-after", "1s")
	}
	b.startServer()
	b.startAgent()
	s.backends = append(s.backends, b)
}

// startServer starts the server, unless that is left to its agent.
func (b *backend) startServer() {
	if b.app == jobs {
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
		b.soak.journal.add(finding{counter: doubledPOSTs, at: time.Now(), text: fmt.Sprintf("%s got %s, which had run before", b.ID, r.URL)})
	}
	req := b.admit(query.Get("pop"), b.soak.popAt(r.RemoteAddr))
	defer b.release(req) // the server sends the response after this, so the POP still holds the slot

	w.Header().Set("Server", b.ID)
	if query.Has("room") {
		w.Header().Set("Content-Type", "text/event-stream")
		fmt.Fprint(w, ": welcome\n\n")
		w.(http.Flusher).Flush()
	}
	work, _ := time.ParseDuration(query.Get("work")) // the clients send valid ones
	if !pause(r.Context(), work) {
		req.closed.Store(new(time.Now()))
	}
	if b.app != chat && rand.IntN(100) == 0 { // this tempts the POP to repeat the request
		b.soak.journal.count("dropped requests")
		panic(http.ErrAbortHandler)
	}
}

// admit counts a request until release, and notes it if it passes the limit.
func (b *backend) admit(clientPOP, lastPOP string) *request {
	j := b.soak.journal
	if clientPOP != lastPOP {
		j.count("requests for " + b.app.name + " through a second POP")
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	r := &request{pops: []string{clientPOP, lastPOP}, picker: lastPOP, arrived: time.Now()}
	if b.isPrivate { // the last POP is only a gateway
		r.picker = clientPOP
	}
	b.open = append(b.open, r)
	if b.app.hard == 0 {
		return r
	}
	j.count(passedLimits.total)
	if len(b.open) == b.app.hard {
		j.count("requests that filled a backend of " + b.app.name)
	}
	if len(b.open) > b.app.hard {
		open := slices.Clone(b.open)
		text := fmt.Sprintf("%s has the limit %d, and had %d requests: %v", b.ID, b.app.hard, len(open), open)
		j.add(finding{passedLimits, r.arrived, text, func(h history) string { return h.excuseLoad(b, r.arrived, open) }})
	}
	return r
}

func (b *backend) release(r *request) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.open = slices.DeleteFunc(b.open, func(other *request) bool { return other == r })
}

func (b *backend) openRequests() []*request {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Clone(b.open)
}

func (b *backend) noteStopCommand() {
	now := time.Now()
	b.soak.journal.count(stoppedJobs.total)
	for _, job := range b.openRequests() {
		text := fmt.Sprintf("%s was stopped during the job of %v", b.ID, job)
		b.soak.journal.add(finding{stoppedJobs, now, text, func(h history) string { return h.excuseStop(job, now) }})
	}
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
