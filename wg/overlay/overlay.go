// Package overlay connects the POPs of a mesh, and plain devices, by WireGuard.
//
//	o, err := overlay.New(cfg, "us-1", router, log)
//	o.SetRows(pops, peers)        // of the tables wg_pops and wg_peers, after each read
//	o.Open(now)                   // opens the device, before the POP serves
//	o.SetReplication(replication) // unless the database is read-only
//	go o.Run(ctx)                 // keeps the device as planned, and closes it when ctx ends
//	go o.WriteRow(ctx, write)     // keeps this POP's row as it should be
//	if o.Reaches(addr.Addr()) {
//		conn, err = o.DialContext(ctx, "tcp", addr.String())
//	}
//
// Every POP announces its key and addresses in its own row, and follows the rows of the others. If the
// device does not work, the POP serves without it, and Status returns the reason.
//
// The pure package wg decides which POPs have tunnels with each other. Package wg/device runs the
// device.
package overlay

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/internal/sys"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/wg"
	"github.com/edgeproxy/edgeproxy/wg/device"
	"github.com/rs/zerolog"
)

const (
	interval  = time.Second      // between two checks of members and handshakes
	openRetry = 10 * time.Second // pause before another try to open the device
	// carrierLease is the maximum age of a POP's last report for the POP to carry packets
	// of others. Another POP replaces it long before the membership is sure that it has
	// failed.
	carrierLease = 4 * time.Second
	// disconnectedLease is the same for a POP whose record stream has ended. All streams of
	// a process end when it is killed.
	disconnectedLease = 1500 * time.Millisecond
)

// Overlay is this POP's part in the WireGuard overlay: a device that follows the plan made
// from the rows and the members, and this POP's own row. It is safe for concurrent use.
type Overlay struct {
	node        string
	cfg         *config.Config
	networks    wg.Networks
	layout      wg.Layout
	router      *route.Router
	replication atomic.Pointer[Replication] // nil if the database is read-only
	log         zerolog.Logger
	keys        keyFile
	direct      net.Dialer // for record streams outside the overlay
	rows        atomic.Pointer[tables]
	wakeup      chan struct{} // size 1: rows or members have changed
	ownRow      ownRow
	underlayMTU atomic.Int64                      // of the network to the other POPs, 0 if it is not known
	dialer      atomic.Pointer[device.Device]     // the device of the userspace network stack; nil while it does not work
	inProcess   atomic.Bool                       // the overlay exists in this process only, so the kernel has no route to it, or a wrong one
	peerRoutes  atomic.Pointer[[]netip.Prefix]    // networks behind plain devices
	streamAddrs atomic.Pointer[map[string]string] // dial address of each record stream through the overlay, by its address outside

	rotateMu sync.Mutex // held during a change of the key

	mu             sync.Mutex
	device         *device.Device // nil while it does not work
	mode           device.Mode    // kept while the device is closed
	failure        string         // why the device does not work, or ""
	closed         bool
	retry          time.Time
	noIPv6         string         // why the overlay has no IPv6, or ""
	addrs          []netip.Prefix // addresses of the device
	plan           wg.Plan        // plan that the device follows
	roster         wg.Roster
	problems       []wg.Problem
	mtuCheckedAt   time.Time
	lowestMTUAt    time.Time            // when underlayMTU was last seen so small
	lastAlive      map[string]time.Time // by name of a POP
	startedAt      time.Time
	peersCheckedAt time.Time              // when restoreTunnels last read the device's peers
	silentPeers    map[wg.Key]*silentPeer // POPs that are alive but have no handshake
	newKeys        map[string]wg.Key      // keys that POPs are changing to and already use
	echoes         map[string]*echo       // by name of the peer
	streams        streamListeners
}

// New returns an overlay and opens nothing.
func New(cfg *config.Config, node string, router *route.Router, log zerolog.Logger) (*Overlay, error) {
	networks, err := wg.ParseNetworks(cfg.WGNetworks)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", cfg.Origin("wg_networks"), err)
	}
	o := &Overlay{
		node: node, cfg: cfg, networks: networks, router: router, log: log.With().Str("component", "overlay").Logger(),
		layout: wg.Layout{Topology: wg.Topology(cfg.WGTopology), Hubs: cfg.WGHubs, Networks: networks},
		direct: net.Dialer{
			KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 15 * time.Second, Interval: 5 * time.Second, Count: 3},
			ControlContext:  sys.LimitSegments,
		},
		wakeup: make(chan struct{}, 1), ownRow: ownRow{changed: make(chan struct{}, 1)}, newKeys: map[string]wg.Key{}, silentPeers: map[wg.Key]*silentPeer{}, echoes: map[string]*echo{},
		lastAlive: map[string]time.Time{}, startedAt: time.Now(),
	}
	o.rows.Store(&tables{})
	o.inProcess.Store(cfg.WG == string(device.Netstack))
	o.keys.path = cfg.DBPath + ".wg"
	return o, nil
}

func (o *Overlay) isOff() bool { return o.cfg.WG == "off" }

// SetReplication makes the overlay take part in a mesh. A later call replaces the replication.
func (o *Overlay) SetReplication(r Replication) { o.replication.Store(&r) }

// SetRows updates the overlay from the tables.
func (o *Overlay) SetRows(pops, peers [][]any) {
	if last := o.rows.Load(); last.madeFrom(pops, peers) {
		return // called at every change of any table
	}
	o.rows.Store(readTables(pops, peers))
	o.Signal()
}

// Signal makes Run update the overlay soon.
func (o *Overlay) Signal() {
	loops.Wake(o.wakeup)
}

// Run keeps the device and the row up to date until ctx ends. Then it closes the device.
func (o *Overlay) Run(ctx context.Context) {
	defer o.Close()
	var echoing sync.WaitGroup
	defer echoing.Wait()
	if !o.isOff() {
		echoing.Go(func() { o.runEchoes(ctx) })
	}
	ticker := loops.NewTicker(interval)
	defer ticker.Stop()
	for {
		if o.isOff() {
			o.removeOwnRow()
		} else {
			o.reconcile(ctx, time.Now())
		}
		select {
		case <-ctx.Done():
			return
		case <-o.wakeup:
		case <-ticker.C:
		}
	}
}

// reconcile makes one update from the rows, the members and the time.
func (o *Overlay) reconcile(ctx context.Context, now time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.device != nil {
		select {
		case err := <-o.device.Failed():
			o.dropLocked()
			o.setFailure(err)
			o.retry = now.Add(interval)
		default:
		}
	}
	o.openLocked(now)
	r := o.replication.Load()
	if o.device == nil || r == nil {
		if r == nil && o.device != nil {
			o.setFailure(errors.New("the database is read-only, so this POP cannot join a mesh"))
		}
		if own, exists := o.rows.Load().pop(o.node); exists && own.Endpoint.IsValid() {
			own.Endpoint = netip.AddrPort{} // other POPs must not use this one as a hub meanwhile
			o.ownRow.request(&own)
		}
		return
	}
	if err := o.followPlan(ctx, *r, now); err != nil && ctx.Err() == nil {
		if o.failure != err.Error() {
			o.log.Error().Err(err).Msg("cannot configure WireGuard, retrying")
		}
		o.failure = err.Error()
		return
	}
	o.failure = ""
}

// followPlan calculates the plan and applies it to the device.
func (o *Overlay) followPlan(ctx context.Context, r Replication, now time.Time) error {
	rows := o.rows.Load()
	list := r.POPs()
	o.detectNewKeys(rows)
	pops := o.dropEarlierNames(o.currentPOPs(rows, list, r, now), list.WithSelf(list.Alive), now)
	roster, problems := wg.Settle(pops, rows.devices, o.networks, o.previousOwners())
	problems = append(slices.Clone(rows.problems), problems...)
	for _, p := range roster.POPs {
		if p.Topology != "" && p.Topology != o.layout.Topology {
			problems = append(problems, wg.Problem{Name: p.Name, Message: fmt.Sprintf("the other POP uses the topology %s, but this POP uses %s: set the same --wg-topology on all POPs", p.Topology, o.layout.Topology)})
		}
	}
	o.logProblems(problems)
	o.updateOwnRow(r, rows, roster, list.Self.Addr)
	if err := o.updateMTU(r, list.Alive, now); err != nil {
		return err
	}
	if err := o.setGatewaysLocked(roster, list); err != nil {
		return err
	}
	o.roster, o.problems = roster, problems
	plan := o.layout.Plan(o.node, roster)
	o.setStreamAddrs(roster, list.Peers)
	if len(plan.Addresses) == 0 {
		return errors.New("this POP has no address in the overlay: this machine has no IPv6, and no IPv4 address is free")
	}
	return o.applyPlan(ctx, r, plan, now)
}

// applyPlan changes the device from its current plan to a new one. Peers come first, so
// that a revoked peer is removed even if something else fails.
func (o *Overlay) applyPlan(ctx context.Context, r Replication, plan wg.Plan, now time.Time) error {
	changes := wg.Diff(o.plan, plan)
	if err := o.device.Configure(changes); err != nil {
		return err
	}
	for _, c := range changes {
		o.log.Debug().Str("peer", c.Name).Stringer("key", c.Key).Bool("removed", c.Remove).Str("allowed_ips", fmt.Sprint(c.AllowedIPs)).Msg("WireGuard settings of an overlay peer changed")
	}
	o.plan.Peers = plan.Peers
	var errs []error // a failed step is repeated later and does not prevent the others
	if addrs := o.supported(plan.Addresses); !slices.Equal(addrs, o.addrs) {
		err := o.device.SetAddresses(addrs)
		if errs = append(errs, err); err == nil {
			o.addrs = addrs
			o.log.Info().Str("addresses", fmt.Sprint(addrs)).Msg("this POP's WireGuard overlay addresses are now set")
		}
	}
	if plan.Forwards != o.plan.Forwards {
		err := o.device.SetForwarding(plan.Forwards)
		if errs = append(errs, err); err == nil {
			o.plan.Forwards = plan.Forwards
		}
	}
	if !slices.Equal(plan.Routes, o.plan.Routes) {
		err := o.device.SetRoutes(plan.Routes)
		if errs = append(errs, err); err == nil {
			o.plan.Routes = plan.Routes
		}
		o.peerRoutes.Store(&plan.Routes)
	}
	routes := o.plan.Routes
	if !slices.Equal(routes, plan.Routes) {
		routes = nil // they could not be changed
	}
	restored, err := o.device.Restore(o.addrs, routes)
	if errs = append(errs, err); restored {
		o.log.Warn().Str("interface", o.cfg.WGInterface).Msg("overlay interface restored after another program had disabled it or removed its addresses or routes")
	}
	o.acceptStreams(ctx, r)
	return errors.Join(append(errs, o.restoreTunnels(now))...)
}
