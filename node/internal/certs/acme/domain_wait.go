package acme

import (
	"context"
	"maps"
	"net/netip"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
	"golang.org/x/time/rate"
)

// This file serves a handshake for a name without a certificate. Strangers choose these names, so each cost has a limit.
// docs/reference/limits.md states them.

const (
	questionsPerSecond = 10
	questionBurst      = 10 // of all clients, and of one; one client then gets a question a second
	refusalMemory      = 10 * time.Second

	maxWaiting      = 256 // handshakes
	maxWait         = 30 * time.Second
	waitPoll        = 200 * time.Millisecond
	questionTimeout = time.Minute // with the start of a sleeping backend
)

// Demand starts to get a certificate for a name that a client of a site has asked for, if the app allows it. The
// result is closed when the name has its row, or gets none. ctx must outlast the handshake.
func (m *Manager) Demand(ctx context.Context, site *mesh.Service, name string, client netip.Addr) <-chan struct{} {
	snap := m.mesh.Snapshot()
	if snap == nil || snap.Certs.Get(name) != nil {
		return decided
	}
	state := m.held.load(snap, m.mesh.Now())
	if state.names.refusal(name, snap.Certs) != "" || state.isFull(snap.Certs) {
		return decided
	}
	if _, isSynced := m.mesh.Picture(); !isSynced { // the row may be on its way
		return decided
	}
	return m.demands.start(name, client, func() {
		ctx, cancel := context.WithTimeout(ctx, questionTimeout)
		defer cancel()
		if m.asker.ask(ctx, site, name).decision == allowed {
			_ = m.write(ctx, Change{NewDomain: name}) // the next visitor tries again
		}
	})
}

// decided is a closed channel.
var decided = func() chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}()

// AwaitDomain is Demand, and then waits for the certificate. It returns early if that is not on its way.
func (m *Manager) AwaitDomain(ctx context.Context, site *mesh.Service, name string, client netip.Addr) {
	if m.DomainCertificate(name) != nil {
		return
	}
	asked := m.Demand(ctx, site, name, client)
	if !m.waiting.TryAcquire(1) {
		return
	}
	defer m.waiting.Release(1)
	ctx, cancel := context.WithTimeout(ctx, maxWait)
	defer cancel()
	select {
	case <-asked:
	case <-ctx.Done():
	}
	for m.isOnItsWay(name) && m.DomainCertificate(name) == nil && loops.Sleep(ctx, waitPoll) {
	}
}

// isOnItsWay reports whether a domain has a certificate, whose key may still have to arrive, or a first order that is not paused.
func (m *Manager) isOnItsWay(name string) bool {
	snap := m.mesh.Snapshot()
	if snap == nil {
		return false
	}
	row, now := snap.Certs.Get(name), m.mesh.Now()
	if row == nil {
		return false
	}
	if leaf, err := parseLeaf(row.Chain); err == nil && now.Before(leaf.NotAfter) {
		return true
	}
	if row.Failures > 0 || m.held.load(snap, now).names.refusal(name, snap.Certs) != "" {
		return false
	}
	isPaused := m.budget.nextOrder().After(now) || m.tasks.isPaused(now) || m.domainTasks.isPaused(now)
	p, _ := m.mesh.Picture()
	return p.isRunning(*row, now) || !isPaused
}

// demands limits the questions that clients cause. The rate of questions also limits the size of its maps.
type demands struct {
	mu      sync.Mutex
	all     *rate.Limiter
	clients map[netip.Prefix]*rate.Limiter // those that have caused a question recently
	byName  map[string]*demand             // open questions, and those of the last refusalMemory
}

type demand struct {
	done    chan struct{}
	endedAt time.Time // zero while it is open
}

func newDemands() *demands {
	return &demands{all: rate.NewLimiter(questionsPerSecond, questionBurst), clients: map[netip.Prefix]*rate.Limiter{}, byName: map[string]*demand{}}
}

// start runs ask in the background, unless the name has a question already or a limit is reached. The result is
// closed when the name has no open question.
func (s *demands) start(name string, client netip.Addr, ask func()) <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	if d := s.byName[name]; d != nil && !d.isOld(now) {
		return d.done
	}
	if !s.admitLocked(client, now) {
		return decided
	}
	maps.DeleteFunc(s.byName, func(_ string, d *demand) bool { return d.isOld(now) })
	d := &demand{done: make(chan struct{})}
	s.byName[name] = d
	go func() {
		ask()
		s.mu.Lock()
		defer s.mu.Unlock()
		d.endedAt = time.Now()
		close(d.done)
	}()
	return d.done
}

func (d *demand) isOld(now time.Time) bool {
	return !d.endedAt.IsZero() && now.Sub(d.endedAt) >= refusalMemory
}

// admit counts a question of a client, or returns false if a limit is reached.
func (s *demands) admit(client netip.Addr) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.admitLocked(client, time.Now())
}

func (s *demands) admitLocked(client netip.Addr, now time.Time) bool {
	client = client.Unmap()
	network := netip.PrefixFrom(client, min(client.BitLen(), 64)).Masked()
	own := s.clients[network]
	if own == nil {
		own = rate.NewLimiter(1, questionBurst)
	}
	if own.TokensAt(now) < 1 || !s.all.AllowN(now, 1) {
		return false
	}
	maps.DeleteFunc(s.clients, func(_ netip.Prefix, l *rate.Limiter) bool { return l.TokensAt(now) >= questionBurst })
	s.clients[network] = own
	return own.AllowN(now, 1)
}
