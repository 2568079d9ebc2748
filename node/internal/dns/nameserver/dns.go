// Package nameserver is the authoritative DNS server of the mesh. It answers names of apps, backends
// and POPs from what this POP knows at the moment. Backends come in the order in which the
// POP's proxy would pick them for the client.
//
//	srv, err := nameserver.New(nameserver.Config{Domain: "internal"}, mesh, log)
//	err = srv.Serve(ctx, []net.PacketConn{udp}, tcp) // until ctx ends
//
//	$ dig shop.internal                   # backends of the app shop, best first
//	$ dig eu.shop.internal nearest.shop.internal
//	$ dig us-node-1.backends.internal eu.backends.internal
//	$ dig sa-1.pops.internal sa.pops.internal
//	$ dig SRV _shop._tcp.internal
//	$ dig TXT regions.internal
//	$ dig -x 10.50.2.7
//
// Answers are computed from a question, an index and a ranking, without any socket (answer.go,
// index.go). EDNS and message sizes are in respond.go, sockets in udp.go and tcp.go, and the
// forwarding of other names in forward.go. After a change in the mesh, the next query builds a
// new index; queries share it without a lock. A query changes nothing: it binds no client and
// takes no connection slot of a backend. No packet can end the server, and the resources that
// clients can use are limited.
//
// The server does not sign answers (DNSSEC), transfer zones, or cache what it forwards. It
// opens sockets only to forward queries.
package nameserver

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/miekg/dns"
	"github.com/rs/zerolog"
)

// Mesh is the part of the POP that the server needs. It is used for every query. Implementations
// must be safe for concurrent use and must not block.
type Mesh interface {
	// Picture returns the current snapshot and roster. Both are immutable: if the content
	// changes, the pointer does too.
	Picture() (*mesh.Snapshot, *Roster)
	// Rank returns up to most backends in the order in which the proxy would pick them. If only
	// is set, all of them are in that region. It has no side effects.
	Rank(q route.Query, only geo.Region, most int) []route.Ranked
	// Standing returns a number that stays the same as long as the same backends take
	// connections.
	Standing(app string, only geo.Region) uint64
	// Place returns the location of an address, or the zero Place if it is unknown.
	Place(netip.Addr) geo.Place
}

// Roster lists the POPs and devices that have names. The names of backends and apps come from
// the snapshot.
type Roster struct {
	POPs    []POP
	Devices []Device // in the overlay, without edgeproxy
}

// POP is one POP and its addresses.
type POP struct {
	Node    string
	Region  geo.Region
	Alive   bool         // as far as this POP knows
	Addrs   []netip.Addr // for A and AAAA records
	Overlay []netip.Addr // addresses in the overlay, for PTR records
	Sources []netip.Addr // other addresses from which it may ask
}

// Device is a device in the overlay that does not run edgeproxy.
type Device struct {
	Name  string
	Addrs []netip.Addr
}

// Config holds the settings of a Server.
type Config struct {
	Domain  string           // of the zone; internal if empty
	Overlay []netip.Prefix   // WireGuard networks: their addresses have PTR records, and their clients may have other names forwarded
	Forward []netip.AddrPort // servers for names outside the zones; without any, queries for such names are refused

	Public    []string       // public zones, which every client may ask: their names are those of the apps
	FrontDoor FrontDoor      // answers for them
	Clients   []netip.Prefix // clients that may ask for the other names, beside private addresses, POPs and backends
}

// Server answers DNS queries about the mesh.
type Server struct {
	mesh      Mesh
	log       zerolog.Logger
	forwarder *forwarder // nil if nothing is forwarded
	overlay   []netip.Prefix
	zones     []*zone // the first is the domain's, the others are the reverse zones of the overlay
	metrics   metrics
	limiter   rateLimiter
	panicLog  zerolog.Logger // sampled
	index     atomic.Pointer[index]
	indexMu   sync.Mutex // held while an index is built

	publicZones []*zone
	frontDoor   FrontDoor
	clients     []netip.Prefix
	publicIndex atomic.Pointer[publicIndex]
	publicMu    sync.Mutex // held while a publicIndex is built
}

// New returns a server that does nothing until Serve is called. It returns an error if there
// can be no zone for the domain or for an overlay network.
func New(cfg Config, m Mesh, log zerolog.Logger) (*Server, error) {
	domain := cfg.Domain
	if domain == "" {
		domain = "internal"
	}
	domain = dns.CanonicalName(domain)
	if labels, ok := dns.IsDomainName(domain); !ok || labels == 0 || domain == "." || len(domain) > maxDomainSize {
		return nil, fmt.Errorf("domain %q is not valid: use a name of at most %d characters, such as internal or mesh.example.net", cfg.Domain, maxDomainSize)
	}
	s := &Server{mesh: m, log: log, overlay: cfg.Overlay, zones: []*zone{{name: domain}}, limiter: rateLimiter{multiplier: rand.Uint64() | 1}}
	s.panicLog = log.Sample(&zerolog.BurstSampler{Burst: 1, Period: panicLogInterval})
	for _, p := range cfg.Overlay {
		addrZone := &zone{name: reverseZone(p)}
		if p.Bits()%8 != 0 || addrZone.contains(domain) || s.zones[0].contains(addrZone.name) {
			return nil, fmt.Errorf("network %s cannot have a reverse zone: either its prefix length is not a multiple of 8, or the name of its reverse zone overlaps with the domain %s", p, domain)
		}
		s.zones = append(s.zones, addrZone)
	}
	if err := s.addPublic(cfg); err != nil {
		return nil, err
	}
	if len(cfg.Forward) > 0 {
		s.forwarder = newForwarder(cfg.Forward)
	}
	return s, nil
}

// maxDomainSize leaves room for the labels of an app, a backend and a region.
const maxDomainSize = 100

// zone is a part of the name space for which this server is authoritative.
type zone struct{ name string } // in lower case, with the final dot

// contains reports whether a name is in the zone. The name must be in lower case.
func (z *zone) contains(name string) bool {
	rest, ok := strings.CutSuffix(name, z.name)
	// An escaped dot is part of a label. The dot is not escaped if the number of backslashes
	// before it is even.
	if !ok || rest == "" {
		return ok
	}
	rest, dotted := strings.CutSuffix(rest, ".")
	return dotted && (len(rest)-len(strings.TrimRight(rest, `\`)))%2 == 0
}

// zoneOf returns the zone that contains the name, or nil if there is none.
func (s *Server) zoneOf(name string) *zone {
	for _, z := range s.zones {
		if z.contains(name) {
			return z
		}
	}
	return nil
}

// currentIndex returns the index, and builds a new one first if the snapshot or the roster has
// changed. During a build, other queries get the previous index. Queries
// wait only for the very first build.
func (s *Server) currentIndex(now time.Time) *index {
	snap, roster := s.mesh.Picture()
	x := s.index.Load()
	if x != nil && x.snap == snap && x.roster == roster {
		return x
	}
	if x != nil && !s.indexMu.TryLock() {
		return x
	}
	if x == nil {
		s.indexMu.Lock()
	}
	defer s.indexMu.Unlock()
	x = s.index.Load()
	snap, roster = s.mesh.Picture() // not older than those of x
	if x != nil && x.snap == snap && x.roster == roster {
		return x
	}
	x = newIndex(s.zones, snap, roster, x, now)
	s.index.Store(x)
	return x
}
