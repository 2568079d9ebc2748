// Package links connects clients through other POPs to the backends that only those reach, and lets the
// other POPs reach the backends of this one.
//
//	t := links.New(cfg, mesh, router, loopGuard, log)
//	go t.Run(ctx)                // keeps links to the nearest POPs, and ends those of POPs that were forgotten
//	t.Wait(limit, aborted)       // for the connections of other POPs, before the process ends
//
// Backend.Through names a POP or a region. For a region, each dial chooses one of its POPs, the carrier. The router
// knows only the region, so a change of the carrier moves or ejects no backend.
//
// Package mux makes the connections.
//
// This package also keeps a backend's hard limit for the TCP clients of other POPs (limits.go), and carries health checks
// (checks.go).
package links

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/geo/steering"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/node/internal/links/mux"
	"github.com/edgeproxy/edgeproxy/node/internal/registry/expiry"
	"github.com/edgeproxy/edgeproxy/node/internal/upgrade"
	"github.com/edgeproxy/edgeproxy/proxy/backlog"
	"github.com/edgeproxy/edgeproxy/proxy/dialer"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/rs/zerolog"
)

const (
	// rowTimeout is the time for which this POP waits for a row that another POP has already.
	rowTimeout = 250 * time.Millisecond
	// checkInterval is the time between two checks of the POPs.
	checkInterval = 5 * time.Second
	// keepOpenInterval is the time between two checks that the links to the nearest POPs are open.
	keepOpenInterval = 250 * time.Millisecond
)

// Config configures Links.
type Config struct {
	// ConnectTimeout returns the timeout of a connect to a backend whose service sets none.
	ConnectTimeout func() time.Duration
	// Sockets decides which Unix sockets may be backends.
	Sockets dialer.Sockets
	// Gates hold the requests for overloaded apps. The field may be nil.
	Gates *backlog.Gates
	// StrictLimits is the setting strict_limits.
	StrictLimits bool
}

// Mesh connects to the other POPs.
type Mesh interface {
	poplist.Source
	// OpenLink opens a connection to another POP for clients of this one.
	OpenLink(ctx context.Context, pop string) (net.Conn, error)
}

// Proxy is the proxy of this POP.
type Proxy interface {
	// CheckDescriptors returns an error if clients have taken the file descriptors that the POP has for them.
	CheckDescriptors() error
	// ServeGuest is mux.Config.Host.
	ServeGuest(ctx context.Context, stream dialer.GuestStream) error
}

// LoopGuard knows which addresses an operator has allowed for backends.
type LoopGuard interface {
	Allows(addr netip.Addr) bool
}

// Links has the links between a POP and all others. It implements proxy.Links.
type Links struct {
	*mux.Mux
	cfg       Config
	mesh      Mesh
	router    *route.Router
	loopGuard LoopGuard
	proxy     Proxy
	log       zerolog.Logger

	answersDue time.Time // poplist.AnswerTime after New
	carriers   carriers
	wasDialled atomic.Bool // another POP has opened a link to this process
	drained    atomic.Bool // Wait has returned
}

// New returns Links without links.
func New(cfg Config, m Mesh, router *route.Router, guard LoopGuard, log zerolog.Logger) *Links {
	t := &Links{cfg: cfg, mesh: m, router: router, loopGuard: guard, log: log, answersDue: time.Now().Add(poplist.AnswerTime)}
	t.Mux = mux.New(mux.Config{
		Open: t.open, Endpoint: t.awaitBackend, Gate: t.gateOf, Admit: t.admit, Host: t.serveGuest, Dialer: &dialer.Dialer{Sockets: cfg.Sockets},
	}, log)
	return t
}

// UseProxy sets the proxy, which needs the links to be built. Call it before Serve or Run.
func (t *Links) UseProxy(p Proxy) { t.proxy = p }

func (t *Links) serveGuest(ctx context.Context, stream dialer.GuestStream) error {
	return t.proxy.ServeGuest(ctx, stream)
}

func (t *Links) open(ctx context.Context, pop string) (net.Conn, error) {
	return t.mesh.OpenLink(ctx, pop)
}

// Serve serves a connection that another POP has dialled, and returns when it has ended.
func (t *Links) Serve(pop string, conn net.Conn) {
	t.wasDialled.Store(true)
	t.Mux.Serve(pop, conn)
}

// awaitBackend is ownBackend for a row that this POP may not have read yet.
func (t *Links) awaitBackend(request string) (e mesh.Endpoint, timeout time.Duration, err error) {
	if err := t.proxy.CheckDescriptors(); err != nil {
		return e, 0, err
	}
	for began := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		id := t.replicaOf(strings.TrimPrefix(request, checkPrefix))
		e, timeout, err = ownBackend(t.router.Snapshot(), id, t.cfg.ConnectTimeout())
		if err == nil && !t.isVerified(id) {
			err = fmt.Errorf("backend %q gets no clients until its address is confirmed by its agent or its health check", id)
		}
		if err == nil || time.Since(began) > rowTimeout {
			return e, timeout, err
		}
	}
}

// gateOf returns the gate that links to a backend pass, or nil. A TCP client passes none, because its half-close does
// not mean that it has left. PHP has its gate behind its port.
func (t *Links) gateOf(id string) *backlog.Gate {
	snap := t.router.Snapshot()
	if b, ok := snap.Backend(id); ok && !b.RunsPHP() && dispatch.IsOnlyHTTP1(snap, b.App) {
		return t.cfg.Gates.Of(new(*b)) // a copy, or the gate would keep the snapshot in memory
	}
	return nil
}

// isVerified reports whether the address of a backend is known to be the right server. The other POPs learn later
// than this one that it is not.
func (t *Links) isVerified(id string) bool {
	b, ok := t.router.Snapshot().Backend(id)
	if ok && b.Host != "" && b.Checks != "" {
		_, _, why := t.router.Load(b, time.Now())
		return why != route.Unchecked && why != route.Down
	}
	return ok && (b.Registration == nil || b.Registration.Failing != expiry.Unconfirmed)
}

// EndMoved ends the connections of other POPs' clients to the former address of a primary. If that has a host name,
// only this POP knows that it has moved. The result is for events.Feed.Follow.
func (t *Links) EndMoved(context.Context) (again bool) {
	snap := t.router.Snapshot()
	if !slices.ContainsFunc(snap.Services, func(s mesh.Service) bool { return s.Checks == mesh.ChecksPrimary }) {
		return false
	}
	again = t.Connecting() // before End, which misses them
	t.EndAt(func(id string, e mesh.Endpoint) bool {
		b, ok := snap.Backend(id)
		return ok && b.Checks == mesh.ChecksPrimary && b.Endpoint() != e
	})
	return again
}

// EndLost ends the connections of other POPs' clients that the new process names after an upgrade.
func (t *Links) EndLost(lost upgrade.Lost) {
	t.EndAt(func(id string, e mesh.Endpoint) bool {
		// In a drain, only the client's POP can tell a stream from a request.
		return !lost.IsDrained(id) && lost.Has("", id, mesh.ServerIDAt(e, ""))
	})
}

// IsDrained reports whether Wait has returned.
func (t *Links) IsDrained() bool { return t.drained.Load() }

// ownBackend returns the endpoint of a backend that other POPs reach through this one, and how long
// a connect to it may take. They reach nothing else on this machine or behind it.
func ownBackend(snap *mesh.Snapshot, id string, timeout time.Duration) (mesh.Endpoint, time.Duration, error) {
	b, exists := snap.Backend(id)
	if !exists || !mesh.Reaches(b.At, snap.Self.Node, snap.Self.Region) || b.Deleted || !b.Healthy {
		return mesh.Endpoint{}, 0, fmt.Errorf("backend %q cannot be reached through %s: that POP has no such backend, or the backend is disabled or belongs to another POP", id, snap.Self.Node)
	}
	return b.Endpoint(), cmp.Or(snap.Service(b.App).ConnectTimeout, timeout), nil
}

// Run keeps links open and ends those of POPs that were forgotten, until ctx ends.
func (t *Links) Run(ctx context.Context) {
	var tasks sync.WaitGroup
	tasks.Go(func() { t.keepOpen(ctx) })
	t.checkPOPs(ctx)
	tasks.Wait()
}

// keepOpen keeps links to the POPs of peersToKeepOpen until ctx ends.
func (t *Links) keepOpen(ctx context.Context) {
	var scanned *mesh.Snapshot // a large table takes milliseconds to scan
	var hasBackends map[string]bool
	every := loops.NewTicker(keepOpenInterval)
	defer every.Stop()
	for {
		snap, list := t.router.Snapshot(), t.mesh.POPs()
		if snap != scanned && len(list.Alive) > 0 {
			scanned, hasBackends = snap, popsWithBackends(snap)
		}
		open, warm := t.peersToKeepOpen(snap.Self, hasBackends, list, t.wasDialled.Load() && !list.Self.BehindNAT)
		t.router.AcceptGuests(list.Self.State == steering.Ready)
		t.KeepWarm(warm)
		t.KeepOpen(open)
		select {
		case <-ctx.Done():
			return
		case <-every.C:
		}
	}
}

// checkPOPs ends the links of POPs that were forgotten, until ctx ends.
func (t *Links) checkPOPs(ctx context.Context) {
	every := loops.NewTicker(checkInterval)
	defer every.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-every.C:
		}
		t.Keep(t.mesh.POPs().Knows)
	}
}

// Wait returns when this POP serves no connections for other POPs any more, after limit, or when aborted
// is closed.
func (t *Links) Wait(limit time.Duration, aborted <-chan struct{}) {
	defer t.drained.Store(true)
	end := time.NewTimer(limit)
	defer end.Stop()
	every := time.NewTicker(100 * time.Millisecond)
	defer every.Stop()
	for t.Active() > 0 {
		select {
		case <-every.C:
		case <-end.C:
			return
		case <-aborted:
			return
		}
	}
}
