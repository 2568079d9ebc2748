package monitor

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/dialer"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/outlier"
)

// maxHomeBackends limits the backends of each app that CheckHome asks.
const maxHomeBackends = 2

// Prober sends the POP's own HTTP requests, the probes, and keeps a Record of each backend. Alerts and outlier ejection
// draw their verdicts from its replies. It never asks for the path of a failed visitor, which would repeat that
// request. It is safe for concurrent use.
type Prober struct {
	monitor *Monitor
	router  *route.Router
	clients *outcome.Apps
	tracker *outlier.Tracker
	links   dialer.Links

	mu        sync.Mutex
	backends  map[string]*probed // by id
	prunedFor *mesh.Snapshot     // that has all of these
	changes   uint64
}

// probed is the state of one backend.
type probed struct {
	Record
	latest    *sharedRequest // may be nil
	isOnTrial bool
	atTrial   visits    // when the last trial began
	servedAt  time.Time // of its last visitor, up to a second late
	passedAt  time.Time // of its last probe; zero if that has failed
	returned  lastReturn
}

// sharedRequest is a request in flight, whose reply several callers can await.
type sharedRequest struct {
	request probeRequest
	began   time.Time
	done    chan struct{} // is closed when reply is set
	reply   Reply
}

// NewProber returns a prober for the backends of the monitor's router. clients has the home pages of their sites.
func NewProber(m *Monitor, clients *outcome.Apps, tracker *outlier.Tracker, links dialer.Links) *Prober {
	return &Prober{monitor: m, router: m.router, clients: clients, tracker: tracker, links: links, backends: map[string]*probed{}}
}

// purpose says why a backend is asked.
type purpose uint8

const (
	forTrial purpose = iota
	forAlert
	forEjection
)

// prepare returns the request for a backend. It returns false if the prober is off for it.
func (p *Prober) prepare(b *mesh.Backend, page Page, why purpose) (_ probeRequest, isOn bool) {
	snap, record := p.router.Snapshot(), p.state(b).Record
	r := probeRequest{snap: snap, backend: b, page: page, usual: max(record.Took, page.Took)}
	isUnchecked, isTCP := p.monitor.checkOf(b).Kind == mesh.CheckOff, page.Site == ""
	if isUnchecked || isTCP || b.IsDirectory() || page.IsInMaintenance(snap, time.Now()) {
		return r, false
	}
	if check := p.ownCheck(b); why == forEjection && check != nil {
		r.ownCheck, r.usual = check, check.Timeout/slowFactor
		return r, true
	}
	return r, !page.isChangedByRoute(snap) && (record.Trust != misleading || why == forTrial)
}

// ownCheck returns the backend's HTTP health check, or nil if it has none that this POP can make.
func (p *Prober) ownCheck(b *mesh.Backend) *mesh.Check {
	check := p.monitor.checkOf(b)
	isReachable := b.Through == "" || check.Port == 0 // a link leads only to the backend's own port
	if !check.IsHTTP() || !isReachable {
		return nil
	}
	return &check
}

func (p *Prober) pageOf(b *mesh.Backend) Page { return pageOf(p.router.Snapshot(), p.clients, b) }

// ask returns the reply to a request. It shares the same request if that is in flight, and not yet late.
func (p *Prober) ask(ctx context.Context, r probeRequest) Reply {
	p.mu.Lock()
	state := p.stateLocked(r.backend)
	if shared := state.latest; shared != nil && !r.isUnshared && shared.answers(r, time.Now()) {
		p.mu.Unlock()
		<-shared.done
		return shared.reply
	}
	own := &sharedRequest{request: r, began: time.Now(), done: make(chan struct{})}
	state.latest = own
	p.mu.Unlock()

	defer close(own.done)
	own.reply = p.send(ctx, r)
	p.mu.Lock()
	defer p.mu.Unlock()
	if state.latest == own {
		state.latest = nil
	}
	if r.ownCheck == nil {
		own.reply = state.judge(own.reply)
		p.setLocked(state, state.afterProbe(own.reply))
	}
	if state.passedAt = time.Now(); own.reply.Outcome != outcome.Served {
		state.passedAt = time.Time{}
	} else {
		p.router.Slots.Get(r.backend.ID).Visits().SetLostJob(false)
	}
	return own.reply
}

// answers reports whether the reply to a probe in flight will do for another request.
func (s *sharedRequest) answers(r probeRequest, now time.Time) bool {
	isSame := s.request.page.Host == r.page.Host && s.request.page.Site == r.page.Site && (s.request.ownCheck == nil) == (r.ownCheck == nil)
	return isSame && now.Sub(s.began) < s.request.lateAfter()
}

// HomeResult is the result of CheckHome: the reply of a backend that passes, or else of the first that fails.
type HomeResult struct {
	Reply
	IsOff           bool      // the prober may not ask one of the backends, so that one may work
	IsUntried       bool      // the backend has never passed a probe
	TrialsFailSince time.Time // zero unless its last trial has failed
}

// CheckHome asks the backends that visitors of a page would get, until one passes.
func (p *Prober) CheckHome(ctx context.Context, page Page) HomeResult {
	if p.router.IsAllAsleep(page.App) {
		return HomeResult{IsOff: true}
	}
	result := HomeResult{Outcome: outcome.ConnectFailed}
	fallback := p.router.Snapshot().Service(page.App).Fallback
	for _, b := range p.router.Usable(page.App, maxHomeBackends, time.Now()) {
		hasFailed := result.Outcome != outcome.ConnectFailed
		if isUnusedFallback := b.App == fallback && hasFailed; isUnusedFallback {
			continue
		}
		r, isOn := p.prepare(b, page, forAlert)
		if !isOn {
			return HomeResult{IsOff: true}
		}
		reply, record := p.ask(ctx, r), p.state(b).Record
		if p.excuses(b, reply) {
			return HomeResult{IsOff: true}
		}
		if reply.Outcome == outcome.Served || !hasFailed {
			result = HomeResult{Reply: reply, IsUntried: record.Trust == untried, TrialsFailSince: record.FailsSince}
		}
		if reply.Outcome == outcome.Served {
			break
		}
	}
	return result
}

// endpointOf returns a text that changes if another server takes the place of a backend.
func endpointOf(b *mesh.Backend) string {
	if b.Files != "" { // it gets a new port at each start
		return b.Files + " " + b.PHP
	}
	return fmt.Sprint(cmp.Or(b.Transport.Spec().Socket, b.Host, b.Addr.Addr().String()), " ", b.Addr.Port())
}

// stateLocked returns the state of a backend, and creates it if needed.
func (p *Prober) stateLocked(b *mesh.Backend) *probed {
	if state, endpoint := p.backends[b.ID], endpointOf(b); state == nil || state.Endpoint != endpoint {
		p.backends[b.ID] = &probed{Endpoint: endpoint}
	}
	return p.backends[b.ID]
}

func (p *Prober) setLocked(state *probed, r Record) {
	if state.Trust != r.Trust || state.Status != r.Status {
		p.changes++
	}
	state.Record = r
}

func (m *Monitor) checkOf(b *mesh.Backend) mesh.Check {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.checkOfLocked(b)
}
