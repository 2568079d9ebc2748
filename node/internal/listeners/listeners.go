// Package listeners opens the addresses at which a POP listens for services, and keeps them equal to
// the rows of the services.
//
//	l := listeners.New(cfg, server, router, affinity, log)
//	l.Start(serveCtx, reserved, inherited) // returns when the addresses are open
//	go l.Run(ctx)               // follows the rows after each Signal
//	l.CatchUp(ctx)              // after a write: returns when the addresses follow it
//	l.Wait()                    // after serveCtx has ended: until the last connection has
//
// An address goes through these states:
//
//	row ── planned ── bound ── served ── row gone: no new connections ── last connection ended
//	          └─ not bound: a fault, reported to all POPs; tried again
//
// The default listener is not among them, because the caller serves it, but its app has the settings
// in the app's row. The address for plain HTTP (port 80) is among them while a service needs it.
// During an upgrade Freeze returns the sockets for the next process.
//
// The plan of the addresses is a pure function of the rows: PlanFaults and Conflict return its faults
// before a row is written.
package listeners

import (
	"context"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/internal/netx"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/proxy"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/rs/zerolog"
)

// retryInterval is the pause before another try to listen at an address.
const retryInterval = time.Second

// followTimeout limits the wait of Follow for listeners that close.
const followTimeout = time.Second

// AllApps is the App of a default listener that serves every backend.
const AllApps = dispatch.AllApps

// Config configures Listeners.
type Config struct {
	Node string // name of this POP, for its faults
	App  string // served by the default listener; "": all apps that have no listener

	Certificates Certificates
	CertDir      string // setting cert_dir, for messages

	HTTPAddr string // setting http_addr; "" if it is off
	HTTP     HTTPServer

	FreePorts bool // replaces each address by a free port of 127.0.0.1, for POPs that share a machine

	OnResize func(n int) // called with the number of listeners when it changes
}

// Certificates has the certificates of this POP.
type Certificates interface {
	// Has reports whether there is a certificate for a service's name, which may be a pattern.
	Has(name string) bool
}

// Listeners are the addresses at which a POP listens for services. They are safe for concurrent
// use.
type Listeners struct {
	cfg         Config
	server      *proxy.Server
	router      mesh.SnapshotSource
	affinity    *affinity.Addresses
	defaultPort *proxy.Port
	reserved    map[string]string // this POP's own listen addresses, with their purpose
	log         zerolog.Logger
	wakeup      chan struct{} // size 1: the rows may have changed

	mu            sync.Mutex
	frozen        bool // true during an upgrade, which passes the sockets on: none is opened or closed
	inherited     map[string][]*net.TCPListener
	open          map[string]*listener
	closing       map[*listener]string // addresses that are being closed
	broken        map[string]error     // errors of addresses that stopped serving and were not tried again yet
	httpInUseAt   time.Time            // when another program last had the address for HTTP
	plannedFrom   *mesh.Snapshot       // snapshot that plan was made from
	backendAtHTTP *mesh.Backend        // of plannedFrom; see localBackendAtHTTP
	atHTTPPort    mesh.Subset          // the backends with the port of Config.HTTPAddr
	plan          []plannedListener
	planFaults    faultList    // faults in the plan
	faults        []mesh.Fault // faults of this POP, which are reported to all POPs
	reportedSize  int          // last argument of OnResize
	serving       sync.WaitGroup
	serveCtx      context.Context // nil before Start; ends when the POP drains
}

// listener is an address that is served.
type listener struct {
	ln   *net.TCPListener
	port *proxy.Port
}

// New returns the listeners of a POP, which Start opens.
func New(cfg Config, server *proxy.Server, router mesh.SnapshotSource, affinity *affinity.Addresses, log zerolog.Logger) *Listeners {
	return &Listeners{
		cfg: cfg, server: server, router: router, affinity: affinity, defaultPort: defaultPort(cfg.App),
		log:    log.With().Str("component", "services").Logger(),
		wakeup: make(chan struct{}, 1), open: map[string]*listener{}, closing: map[*listener]string{}, broken: map[string]error{},
	}
}

// Start opens the listeners for the first time. reserved are the POP's other listen addresses, with
// their purpose. Connections are accepted until serveCtx ends, and then drain.
//
// inherited are sockets of the process before this one, by address. Start removes those that it serves from the map,
// and closes the others.
func (l *Listeners) Start(serveCtx context.Context, reserved map[string]string, inherited map[string][]*net.TCPListener) {
	l.mu.Lock()
	l.serveCtx, l.reserved, l.inherited = serveCtx, reserved, inherited
	l.mu.Unlock()
	l.reconcile()
}

// Signal makes Run read the rows again soon.
func (l *Listeners) Signal() {
	loops.Wake(l.wakeup)
}

// Run keeps the listeners equal to the rows until ctx ends.
func (l *Listeners) Run(ctx context.Context) {
	retry := loops.NewTicker(retryInterval)
	defer retry.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-l.wakeup:
		case <-retry.C: // an address may have become free, and certificates may have changed
		}
		l.reconcile()
	}
}

// CatchUp returns when new connections are served as the rows in the router's snapshot say, or when
// ctx ends. An address that cannot be opened is among the Faults by then. It changes nothing while
// the POP upgrades or drains.
func (l *Listeners) CatchUp(ctx context.Context) {
	l.reconcile()
	l.mu.Lock()
	closing := maps.Clone(l.closing)
	l.mu.Unlock()
	for entry := range closing {
		select {
		case <-entry.port.Rested():
			l.markClosed(entry)
		case <-ctx.Done():
			return
		}
	}
	// An address may have waited for one that overlaps with it, even if that one closed too soon to be seen here.
	l.reconcile()
}

// Follow is CatchUp with a time limit of its own. It returns false if the listeners are frozen, and the services may
// have changed since: call it again after Unfreeze.
func (l *Listeners) Follow() bool {
	ctx, cancel := context.WithTimeout(context.Background(), followTimeout)
	defer cancel()
	l.CatchUp(ctx)
	l.mu.Lock()
	defer l.mu.Unlock()
	isAccepting := l.serveCtx != nil && l.serveCtx.Err() == nil
	return !l.frozen || !isAccepting || l.router.Snapshot().SharesServices(l.plannedFrom)
}

// markClosed records that a listener's address is free, and wakes Run, because another may wait for it.
func (l *Listeners) markClosed(entry *listener) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.closing, entry)
	l.Signal()
}

// Wait returns when the last connection to a listener has ended. No new listener is
// opened by then, because reconcile does nothing after serveCtx has ended.
func (l *Listeners) Wait() {
	l.Faults() // waits for a reconcile that is running
	l.serving.Wait()
}

// advanceLocked moves on to a snapshot, and reports whether the plan must be made again.
func (l *Listeners) advanceLocked(snap *mesh.Snapshot) (changed bool) {
	if l.plannedFrom != snap {
		atHTTP := l.localBackendAtHTTP(snap)
		changed = atHTTP != l.backendAtHTTP || !snap.SharesServices(l.plannedFrom)
		l.plannedFrom, l.backendAtHTTP = snap, atHTTP
	}
	return changed
}

// reconcile opens, changes and closes listeners so that they match the rows.
func (l *Listeners) reconcile() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.frozen || l.serveCtx == nil || l.serveCtx.Err() != nil {
		return
	}
	snap := l.router.Snapshot() // under the lock, so that no caller applies an older one after a newer one
	changed := l.advanceLocked(snap)
	if changed {
		l.plan, l.planFaults = planListeners(snap.Services, l.reserved)
		l.planHTTPLocked(snap)
		l.affinity.SetAppTTLs(appTTLs(snap.Services))
		l.configureDefault(snap)
		l.closeUnplannedLocked()
	}
	faults := faultList{slices.Clone(l.planFaults.all), l.planFaults.more}
	servesHTTP := false
	for _, p := range l.plan {
		open := l.open[p.addr]
		switch {
		case open != nil && changed:
			l.configurePort(open.port, p)
		case open == nil && !l.openLocked(p, &faults):
			continue
		}
		l.addMissingCertificates(snap, p, &faults)
		servesHTTP = servesHTTP || p.http
	}
	if l.cfg.HTTP.SetListening(servesHTTP); !servesHTTP {
		l.addUnservedPlainLocked(snap, &faults)
	}
	for _, lns := range l.inherited { // of services that have been removed
		for _, ln := range lns {
			ln.Close()
		}
	}
	l.inherited = nil
	l.setFaultsLocked(faults.list())
	if changed {
		l.server.Keep(l.appsLocked(snap))
	}
	if n := len(l.open) + len(l.closing); n != l.reportedSize {
		l.reportedSize = n
		l.cfg.OnResize(n)
	}
}

// closeUnplannedLocked closes listeners that no service needs any more.
func (l *Listeners) closeUnplannedLocked() {
	for addr, entry := range l.open {
		if !slices.ContainsFunc(l.plan, func(p plannedListener) bool { return p.addr == addr }) {
			entry.port.Close()
			delete(l.open, addr)
			l.closing[entry] = addr
			l.log.Info().Str("listen", addr).Msg("listener closed because no service uses it; open connections continue")
		}
	}
}

// appsLocked returns the apps that are served, including that of the default listener.
func (l *Listeners) appsLocked(snap *mesh.Snapshot) map[string]bool {
	apps := map[string]bool{l.cfg.App: true}
	for _, p := range l.plan {
		for _, s := range p.services {
			apps[s.App] = true
			for _, r := range s.Match { // the requests that a rule diverts count for its app
				apps[r.App] = true
			}
		}
	}
	for app := range snap.Sites {
		apps[app] = true
	}
	return apps
}

// openLocked listens at an address and serves it. Inherited sockets may have
// connections that wait already. It returns false if it cannot listen.
func (l *Listeners) openLocked(p plannedListener, faults *faultList) bool {
	for _, addr := range l.closing {
		if netx.AddrsOverlap(addr, p.addr) {
			return false // not a fault: the address is free in a moment
		}
	}
	lns, err := l.inherited[p.addr], l.broken[p.addr]
	delete(l.inherited, p.addr)
	delete(l.broken, p.addr)
	if err == nil && len(lns) == 0 {
		var ln *net.TCPListener
		if ln, err = l.listenLocked(p); err == nil {
			lns = []*net.TCPListener{ln}
		}
	}
	if err != nil {
		if p.http {
			faults.addHTTP(p.addr, listenErrorText(err))
		}
		for _, s := range p.services {
			faults.add(s.App, p.addr, listenErrorText(err))
		}
		return false
	}
	entry := &listener{ln: lns[0], port: proxy.NewPort()}
	l.configurePort(entry.port, p)
	l.open[p.addr] = entry
	serveCtx := l.serveCtx
	l.serving.Go(func() {
		err := l.server.Serve(serveCtx, entry.ln, entry.port, lns[1:]...)
		l.serveEnded(p.addr, entry, err)
	})
	l.serving.Go(func() {
		select {
		case <-entry.port.Rested():
		case <-serveCtx.Done():
		}
		l.markClosed(entry)
	})
	if p.http {
		l.log.Info().Stringer("addr", entry.ln.Addr()).Msg("redirecting clients from HTTP to HTTPS")
	} else {
		l.log.Info().Str("listen", p.addr).Str("app", p.services[0].App).Str("mode", string(p.services[0].Mode)).Msg("listening for a service")
	}
	return true
}

// configurePort makes a port serve new connections as planned.
func (l *Listeners) configurePort(port *proxy.Port, p plannedListener) {
	if p.http {
		listening := slices.DeleteFunc(slices.Clone(l.plannedFrom.Services), func(s mesh.Service) bool { return len(s.Listen) == 0 })
		l.server.SetHandler(port, l.cfg.HTTP, listening...)
	} else {
		l.server.Set(port, p.services...)
	}
}

// serveEnded removes a listener that is not served any more. An error becomes a fault
// until the address is tried again.
func (l *Listeners) serveEnded(addr string, entry *listener, err error) {
	if err != nil {
		l.log.Error().Err(err).Str("listen", addr).Msg("listener of a service failed")
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.closing, entry)
	if l.open[addr] == entry {
		delete(l.open, addr)
		l.broken[addr] = err
	}
}

// appTTLs returns the affinity TTL of each service that sets one.
func appTTLs(services []mesh.Service) map[string]time.Duration {
	ttls := map[string]time.Duration{}
	for _, s := range services {
		if s.AffinityTTL != nil {
			ttls[s.App] = *s.AffinityTTL
		}
	}
	return ttls
}
