package nameserver

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"hash/fnv"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/netx"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/miekg/dns"
)

// FrontDoor chooses the POPs to which clients of public zones should go. Implementations must be
// safe for concurrent use and must not block.
type FrontDoor interface {
	// PublicPOPs returns the IPv4 or IPv6 addresses of the POPs to which clients of a network
	// should go for an app, the best first. An invalid network means that the client is unknown.
	// settled is false if the answer may change soon.
	PublicPOPs(app string, client netip.Prefix, v6 bool) (addrs []netip.Addr, settled bool)
	// PublicNetwork returns the network around an address whose clients all get the same answers.
	PublicNetwork(netip.Addr) netip.Prefix
	// PublicReady returns false while the POP does not know the apps of the mesh.
	PublicReady() bool
}

// TTLs of the public zones in seconds. They are constants, so that all POPs give the same answer.
const (
	publicTTL    = 30
	unsettledTTL = 15
	stableTTL    = 3600 // of name servers and of addresses that the operator has set, which rarely change
	defaultTTL   = 60   // of other records, and of the answer that a name or record does not exist
)

// publicIndex has all names of the public zones, without the name of the zone. It is immutable.
type publicIndex struct {
	snap     *mesh.Snapshot
	roster   *Roster
	popAddrs map[netip.Addr]bool
	serial   uint32
	names    map[string]*publicEntry // those of the operator's records, and those above them
	apps     tree[*string]           // the apps under their names
}

// publicEntry has the records of a name. It is empty if only names below it exist.
type publicEntry struct {
	app     *string // nil if the name belongs to no app
	records []mesh.DNSRecord
	lasting bool // false if it exists only for challenges of a certificate authority, and so hides no wildcard
}

// apexLabel stands for the name of the zone itself.
const apexLabel = "@"

// newPublicIndex returns the index of the apps of a snapshot and of the operator's records. It takes what has not changed
// from the previous index, which may be nil.
func newPublicIndex(snap *mesh.Snapshot, roster *Roster, previous *publicIndex) *publicIndex {
	previous = cmp.Or(previous, &publicIndex{snap: &mesh.Snapshot{}})
	x := new(*previous)
	x.snap, x.roster = snap, roster
	if roster != previous.roster {
		x.popAddrs = map[netip.Addr]bool{}
		for _, p := range roster.POPs {
			for _, addr := range slices.Concat(p.Addrs, p.Sources) {
				x.popAddrs[addr] = true
			}
		}
	}
	changes := map[string]*string{}
	for app := range changedApps(previous.snap, snap) {
		for _, form := range forms(app) {
			key := treeKey(form, lowerCaseRank(app))
			changes[key] = nil
			if x.hasApp(app) {
				changes[key] = &app
			}
		}
	}
	x.apps = tree[*string]{x.apps.values.With(changes)}
	if x.names == nil || !mesh.SameSlice(snap.DNSRecords, previous.snap.DNSRecords) {
		x.addRecords()
	}
	return x
}

func (x *publicIndex) hasApp(app string) bool {
	service, ok := x.snap.BackendService(app)
	return ok && service.App == app || x.snap.Backends.Where(mesh.Existing).HasApp(app)
}

// addRecords sets names and serial.
func (x *publicIndex) addRecords() {
	x.names = map[string]*publicEntry{apexLabel: {lasting: true}}
	serial := fnv.New32a() // the same on all POPs that have the same records
	for _, r := range x.snap.DNSRecords {
		entry := x.entry(r.Name, !strings.HasPrefix(r.Name, "_acme-challenge"))
		entry.records = append(entry.records, r)
		_, _ = serial.Write([]byte(r.Name + " " + r.Type + " " + r.Value + "\n")) // never fails
	}
	x.serial = serial.Sum32()
}

// exact returns the entry of a name with its app, or nil.
func (x *publicIndex) exact(name string, path treePath) *publicEntry {
	own, hasApps := x.names[name], first(x.apps.within(path), isAny) != nil
	if own == nil && !hasApps {
		return nil
	}
	e := *cmp.Or(own, &publicEntry{})
	e.lasting, e.app = e.lasting || hasApps, first(x.apps.at(path), isAny)
	for _, r := range e.records {
		if r.Type == "ALIAS" {
			e.app = cmp.Or(x.aliasTarget(r.Value), e.app)
		}
	}
	return &e
}

func isAny(*string) bool { return true }

// aliasTarget returns the app that an ALIAS record names, perhaps in other letter case, or nil. It follows no other ALIAS.
func (x *publicIndex) aliasTarget(value string) (app *string) {
	if x.hasApp(value) {
		return &value
	}
	for _, form := range forms(value) { // none if it is too long for DNS
		app = cmp.Or(first(x.apps.at(pathOf(form)), isAny), app)
	}
	return app
}

// entry returns the entry of a name. If there is none, it adds entries for the name and for those
// above it.
func (x *publicIndex) entry(name string, lasting bool) *publicEntry {
	e := x.names[name]
	if e == nil {
		e = &publicEntry{}
		x.names[name] = e
	}
	e.lasting = e.lasting || lasting
	if ancestor := parent(name); ancestor != "." && ancestor != "" {
		x.entry(ancestor, lasting)
	}
	return e
}

// find returns the entry of a name, or else that of the wildcard below its nearest ancestor (RFC 4592), or nil.
func (x *publicIndex) find(name string) *publicEntry {
	path := pathOf(name)
	own := x.exact(name, path)
	if own != nil && (own.lasting || len(own.records) > 0) {
		return own
	}
	for name = parent(name); name != "."; name = parent(name) {
		path = path.parent()
		if e := x.exact(name, path); e != nil && e.lasting {
			return cmp.Or(x.exact("*."+name, pathOf("*."+name)), own)
		}
	}
	return cmp.Or(x.exact("*", pathOf("*")), own)
}

// publicClient is the client that an answer is for.
type publicClient struct {
	network netip.Prefix // invalid if the client is unknown
	scope   uint8        // number of bits of the client's subnet that the answer is for; 0 if the query has no subnet
}

// publicClient returns the client of a request: the subnet that a resolver names, or else the
// resolver itself.
func (s *Server) publicClient(r *request) publicClient {
	addr, limit := r.from, r.from.BitLen()
	hasSubnet, ignored := r.subnet != nil && r.subnet.SourceNetmask > 0, s.ignoresSubnet(r)
	if hasSubnet && !ignored {
		addr, limit = subnetAddr(r.subnet.Address, r.subnet.Family).Unmap(), int(r.subnet.SourceNetmask)
	}
	if !addr.IsValid() {
		return publicClient{}
	}
	network := netip.PrefixFrom(addr, min(s.frontDoor.PublicNetwork(addr).Bits(), limit)).Masked()
	c := publicClient{network: network}
	if ignored {
		c.scope = r.subnet.SourceNetmask // 0 would hold for the resolver's public clients, too
	} else if hasSubnet {
		c.scope = uint8(network.Bits())
	}
	return c
}

// ignoresSubnet reports whether a request names a private client subnet, which says nothing about the client's place
// (RFC 7871, 11.3). The subnet counts only if it has a region and the resolver is internal.
func (s *Server) ignoresSubnet(r *request) bool {
	addr := r.client().addr
	return r.subnet != nil && addr.IsValid() && netx.IsPrivate(addr) && !(s.isInternal(r.from) && s.mesh.Place(addr).Region != "")
}

// publicZoneOf returns the name of the public zone that contains a name, or "" if there is none.
func (s *Server) publicZoneOf(name string) string {
	for _, z := range s.publicZones {
		if z.contains(name) {
			return z.name
		}
	}
	return ""
}

// addPublic adds the public zones of the configuration. It returns an error if one of them and
// another zone of the server are within each other.
func (s *Server) addPublic(cfg Config) error {
	s.frontDoor, s.clients = cfg.FrontDoor, cfg.Clients
	for _, name := range cfg.Public {
		z := &zone{name: dns.CanonicalName(name)}
		for _, existing := range s.zones {
			if z.contains(existing.name) || existing.contains(z.name) {
				return fmt.Errorf("public zone %q overlaps with the domain %q: neither may contain the other", name, strings.TrimSuffix(existing.name, "."))
			}
		}
		s.publicZones = append(s.publicZones, z)
	}
	return nil
}

// maxPublicAnswersPerSecond is the largest number of answers from the public zones that a network
// gets by UDP in a second. It is higher than maxAnswersPerSecond, because a resolver with many
// clients asks once for each of their networks.
const maxPublicAnswersPerSecond = 1000

// respondPublic answers a request for a name in a public zone. If limited is true and the client's
// network is above the rate limit, the response has no records and the client must ask again by
// TCP.
func (s *Server) respondPublic(req *request, zone string, limited bool, now time.Time) reply {
	if limited && s.limiter.countAndCheck(req.from, now, maxPublicAnswersPerSecond) {
		m := req.newTruncated()
		s.metrics.limited.Add(1)
		return reply{packet: pack(m, req.maxSize), rcode: m.Rcode}
	}
	if !s.frontDoor.PublicReady() { // resolvers then ask another name server
		m := req.newResponse(dns.RcodeServerFailure, 0)
		return reply{packet: pack(m, req.maxSize), rcode: m.Rcode}
	}
	x := s.currentPublic()
	a, scope := x.answer(req.msg.Question[0], zone, s.publicClient(req), s.frontDoor)
	m := req.newResponse(a.rcode, scope)
	if opt := m.IsEdns0(); opt != nil && req.wantsNSID {
		opt.Option = append(opt.Option, &dns.EDNS0_NSID{Code: dns.EDNS0NSID, Nsid: hex.EncodeToString([]byte(x.snap.Self.Node))})
	}
	m.Authoritative = true
	m.Answer, m.Ns, m.Extra = a.records, a.authority, append(a.additional, m.Extra...)
	return reply{packet: pack(m, req.maxSize), rcode: m.Rcode}
}

// mayQueryInternal reports whether an external client may ask for names that are not public. Only
// POPs, backends and Config.Clients may.
func (s *Server) mayQueryInternal(from netip.Addr) bool {
	x := s.currentPublic()
	isClient := func(b *mesh.Backend) bool { return !b.Deleted && b.Addr.Addr() == from }
	return x.popAddrs[from] || mesh.Any(x.snap.Backends.AtIP(from), isClient) ||
		slices.ContainsFunc(s.clients, func(p netip.Prefix) bool { return p.Contains(from) })
}

// currentPublic returns the index of the public zones. If the snapshot or the roster has changed,
// it makes a new one first. Other queries get the previous index meanwhile.
func (s *Server) currentPublic() *publicIndex {
	snap, roster := s.mesh.Picture()
	x := s.publicIndex.Load()
	if x != nil && (x.snap == snap && x.roster == roster || !s.publicMu.TryLock()) {
		return x
	}
	if x == nil {
		s.publicMu.Lock()
	}
	defer s.publicMu.Unlock()
	if latest := s.publicIndex.Load(); latest != x {
		return latest
	}
	x = newPublicIndex(snap, roster, x)
	s.publicIndex.Store(x)
	return x
}
