// Package dns keeps a POP's DNS server up to date: which POPs and devices have names, and to
// which POPs the public zones send new clients.
//
//	sockets, err := dns.Listen(ctx, ":53", log)
//	s, err := dns.New(cfg, parts, log)
//	go s.Run(ctx)
//	<-s.Ready() // the POPs that were there before the start are known
//	err = s.Serve(ctx, sockets)
//
// Package nameserver answers the queries. Package steering chooses the POPs for a client.
//
// Records changes the records of the public zones, also on a POP without a DNS server (records.go).
package dns

import (
	"cmp"
	"context"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/geo/mmdb"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/health/monitor"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/dns/nameserver"
	"github.com/edgeproxy/edgeproxy/node/internal/readiness"
	"github.com/edgeproxy/edgeproxy/node/internal/replication/pops"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/wg/overlay"
	"github.com/rs/zerolog"
)

const (
	// rosterInterval is the time between two updates of the POPs and devices that have names.
	// Backends are looked up at every query.
	rosterInterval = 500 * time.Millisecond
	// membersTimeout is the longest time for which a Server waits for the other POPs after the start.
	// Until they are known, the public zones would send every client to this POP.
	membersTimeout = 3 * time.Second
)

// Config configures a Server.
type Config struct {
	Self     poplist.POP       // as the configuration describes it
	Upgraded bool              // this process has taken the POP over, so the POP is not new
	DNS      nameserver.Config // without a FrontDoor
}

// Mesh knows the other POPs.
type Mesh interface {
	poplist.Source
	// HasRows returns false while this POP does not know the apps of the mesh.
	HasRows() bool
}

// Parts are the parts of the POP from which the answers come.
type Parts struct {
	Mesh      Mesh
	Router    *route.Router
	Countries *mmdb.Resolver
	Health    *monitor.Monitor
	Overlay   *overlay.Overlay
	POPs      *pops.POPs
	Readiness *readiness.Readiness
}

// Server is the DNS server of a POP.
type Server struct {
	cfg    Config
	parts  Parts
	log    zerolog.Logger
	server *nameserver.Server
	ready  chan struct{}
	roster atomic.Pointer[nameserver.Roster]

	public   atomic.Pointer[publicPOPs]
	newPOPs  newPOPs // used by update only
	unserved unservedApps
}

// New returns a server with the current POPs and devices.
func New(cfg Config, parts Parts, log zerolog.Logger) (*Server, error) {
	s := &Server{cfg: cfg, parts: parts, log: log, ready: make(chan struct{})}
	if !cfg.Upgraded {
		s.newPOPs.started = cfg.Self.Name
	}
	cfg.DNS.FrontDoor = frontDoor{s}
	var err error
	if s.server, err = nameserver.New(cfg.DNS, dnsMesh{s}, log.With().Str("component", "dns").Logger()); err != nil {
		return nil, err
	}
	s.update(time.Now())
	return s, nil
}

// Run keeps the server up to date until ctx ends.
func (s *Server) Run(ctx context.Context) {
	ticker := loops.NewTicker(rosterInterval)
	defer ticker.Stop()
	if s.hasPublicZones() {
		s.awaitMembers(ctx)
	}
	s.update(time.Now())
	s.newPOPs.membersKnown = true
	close(s.ready)
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			s.update(time.Now())
		}
	}
}

// awaitMembers waits until the membership has found the POPs that were there before the start, at most
// for membersTimeout.
func (s *Server) awaitMembers(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, membersTimeout)
	defer cancel()
	for len(s.parts.Mesh.POPs().Missing) > 0 {
		if !loops.Sleep(ctx, 50*time.Millisecond) {
			return
		}
	}
}

// Ready returns a channel that is closed when Run has seen the POPs that were there before the start.
func (s *Server) Ready() <-chan struct{} { return s.ready }

// Serve answers queries until ctx ends.
func (s *Server) Serve(ctx context.Context, sockets *Sockets) error {
	return s.server.Serve(ctx, sockets.UDP, sockets.TCP...)
}

// Stats returns the metrics of the server.
func (s *Server) Stats() nameserver.Stats { return s.server.Stats() }

// UnservedAnswers returns the number of answers that sent clients to POPs for an app of which no
// backend could serve.
func (s *Server) UnservedAnswers() uint64 { return s.unserved.answers.Load() }

func (s *Server) hasPublicZones() bool { return len(s.cfg.DNS.Public) > 0 }

// update updates the data for answers.
func (s *Server) update(now time.Time) {
	if s.hasPublicZones() {
		s.updatePublic(now)
	}
	next := s.currentRoster()
	if old := s.roster.Load(); old == nil || !reflect.DeepEqual(*old, *next) {
		s.roster.Store(next)
	}
}

// currentRoster returns the POPs and plain devices that have names.
func (s *Server) currentRoster() *nameserver.Roster {
	r, list, overlay := &nameserver.Roster{}, s.parts.Mesh.POPs(), s.parts.Overlay.Roster()
	overlayAddrs := map[string][]netip.Addr{}
	for _, p := range overlay.POPs {
		overlayAddrs[p.Name] = validAddrs(p.Four, p.Six)
	}
	for _, d := range overlay.Devices {
		r.Devices = append(r.Devices, nameserver.Device{Name: d.Name, Addrs: validAddrs(d.Four, d.Six)})
	}
	self := s.cfg.Self
	if list.Self.Name == "" { // there is no mesh
		r.POPs = append(r.POPs, nameserver.POP{Node: self.Name, Region: self.Region, Alive: true, Addrs: validAddrs(self.Addr)})
	}
	for _, p := range list.WithSelf(list.Peers) {
		named := nameserver.POP{Node: p.Name, Region: p.Region, Alive: p.Alive || p.Name == self.Name, Overlay: overlayAddrs[p.Name], Sources: slices.Concat(p.PublicAddrs, validAddrs(p.Addr))}
		if named.Addrs = named.Overlay; len(named.Addrs) == 0 {
			named.Addrs = validAddrs(p.Addr)
		}
		r.POPs = append(r.POPs, named)
	}
	slices.SortFunc(r.POPs, func(a, b nameserver.POP) int { return cmp.Compare(a.Node, b.Node) })
	return r
}

// validAddrs returns the addresses that are set.
func validAddrs(all ...netip.Addr) []netip.Addr {
	return slices.DeleteFunc(all, func(a netip.Addr) bool { return !a.IsValid() })
}

// dnsMesh implements nameserver.Mesh.
type dnsMesh struct{ *Server }

// Picture implements nameserver.Mesh.
func (m dnsMesh) Picture() (*mesh.Snapshot, *nameserver.Roster) {
	return m.parts.Router.Snapshot(), m.roster.Load()
}

// Rank implements nameserver.Mesh.
func (m dnsMesh) Rank(q route.Query, only geo.Region, most int) []route.Ranked {
	return m.parts.Router.Rank(q, only, most, time.Now(), rand.Uint64())
}

// Standing implements nameserver.Mesh.
func (m dnsMesh) Standing(app string, only geo.Region) uint64 {
	return m.parts.Router.Standing(app, only, time.Now())
}

// Place implements nameserver.Mesh.
func (m dnsMesh) Place(a netip.Addr) geo.Place { return m.parts.Countries.Lookup(a) }
