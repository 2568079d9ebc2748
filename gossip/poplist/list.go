// Package poplist has the list of POPs, from which all parts of a POP learn about the others.
//
//	list := source.POPs()
//	for _, p := range list.Alive { … }
//	if names := list.Below(protocol.Oldest); len(names) > 0 { … }
//
// A List is immutable, with all its slices and maps. It is made from the members of the mesh and their
// tags. Agents of Serf that are not POPs are left out. Package replication keeps the current list.
//
// It also has the positions of regions, and the round trips to them.
package poplist

import (
	"cmp"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/geo/steering"
	"github.com/edgeproxy/edgeproxy/gossip/membership"
	"github.com/edgeproxy/edgeproxy/gossip/poptags"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// Source has the current list.
type Source interface {
	// POPs returns the list, which is empty without a mesh. It is never nil.
	POPs() *List
}

// List is the POPs of the mesh at one moment. Its slices are sorted by name, and do not have this POP.
type List struct {
	Self    POP      // zero until this POP is a member
	Peers   []POP    // all that have not left, including those that do not answer
	Alive   []POP    // the peers that answer
	Left    []POP    // they do not come back
	Missing []string // expected back, but not seen since this process started
	Absent  []POP    // those of Missing that have described themselves to an earlier process
	Stopped []string // those of Peers and Missing that have reported a clean stop, and were not heard since

	// Notified are the POPs that may still take this one for stopped. It is empty once this one has met any POP.
	Notified []string

	// Dispensable are the failed ephemeral POPs for which this one will soon stop waiting, without a command.
	Dispensable []string

	// LacksRoster is set at a new ephemeral POP until a peer has told it of the silent POPs. One of them may have the
	// only disk, so no change counts as confirmed. Names is not empty then.
	LacksRoster bool

	IsLarge bool // the mesh is above fanout_limit
}

// POP is a POP as it describes itself and as the membership sees it.
type POP struct {
	Name     string
	Version  string
	Region   geo.Region
	Position geo.Vector // its own, or else that of its region

	Ephemeral bool // it has that setting, so it is not expected back after it has stopped

	Alive, Failed, Left bool           // none is true while it leaves
	State               steering.State // as it reported last
	RTT                 time.Duration  // estimated round trip from this POP; 0 if unknown

	Addr          netip.Addr   // at which other POPs reach it
	SyncAddr      string       // for record streams, ip:port; "" if unknown
	ClientAddr    string       // of its default listener: ip:port, or :port for every address
	InternalPorts []string     // for other POPs and administrators
	PublicAddrs   []netip.Addr // for clients from everywhere, one of each family at most
	NameServer    bool         // it answers for the public zones
	BehindNAT     bool         // another POP cannot dial it

	Tags map[string]string // for the tags that only one package understands; see package poptags
}

// Path is the way from this POP to another one.
type Path struct {
	Via   string    // the third POP of a detour; "" if the path is direct
	RTT   *float64  // milliseconds, the least of the last pings; nil if unknown
	Since time.Time // when the record stream began

	Streams     uint64 // so far; it also rises if one replaces another, which keeps Since and can lose messages
	IsNeighbour bool   // the mesh is above fanout_limit, and the two POPs relay for each other
}

// New returns the list of members, which must be sorted by name. expected has the sorted names of the
// POPs that this one remembers. regions has the positions that the configuration sets.
func New(members []membership.Member, expected []string, regions map[geo.Region]geo.Vector) *List {
	l := &List{Peers: make([]POP, 0, len(members)), Alive: make([]POP, 0, len(members))}
	for _, m := range members {
		if !poptags.IsPOP(m.Tags) {
			continue
		}
		switch p := newPOP(m, regions); {
		case m.Self:
			l.Self = p
		case p.Left:
			l.Left = append(l.Left, p)
		case p.Alive:
			l.Alive = append(l.Alive, p)
			fallthrough
		default:
			l.Peers = append(l.Peers, p)
		}
	}
	for _, name := range expected {
		if _, seen := l.Get(name); !seen {
			l.Missing = append(l.Missing, name)
		}
	}
	return l
}

// AddAbsent adds a missing POP as an earlier process has known it. Call it in the order of Missing, before the
// list is shared.
func (l *List) AddAbsent(m membership.Member, regions map[geo.Region]geo.Vector) {
	l.Absent = append(l.Absent, newPOP(m, regions))
}

func newPOP(m membership.Member, regions map[geo.Region]geo.Vector) POP {
	tags := m.Tags
	p := POP{
		Name: m.Name, Version: tags[poptags.Version], Region: geo.Region(tags[poptags.Region]), Tags: tags,
		Alive: m.Status == membership.StatusAlive, Failed: m.Status == membership.StatusFailed, Left: m.Status == membership.StatusLeft,
		State: steering.Of(steering.State(tags[poptags.State])), RTT: m.RTT, BehindNAT: tags[poptags.NAT] != "",
		Addr: m.Addr.Addr().Unmap(), ClientAddr: tags[poptags.Listen], PublicAddrs: poptags.PublicAddrs(tags), NameServer: tags[poptags.Zones] != "",
		InternalPorts: append(strings.Split(tags[poptags.Ports], ","), tags[poptags.Sync], strconv.Itoa(int(m.Addr.Port()))),
	}
	p.Position, p.Ephemeral = p.position(regions), poptags.IsEphemeral(tags)
	if port, err := strconv.ParseUint(tags[poptags.Sync], 10, 16); err == nil && p.Addr.IsValid() {
		p.SyncAddr = netip.AddrPortFrom(p.Addr, uint16(port)).String()
	}
	return p
}

// Get returns the POP with this name, which may be this POP, or one that has left or is absent.
func (l *List) Get(name string) (POP, bool) {
	for _, pops := range [][]POP{{l.Self}, l.Peers, l.Left, l.Absent} {
		if i, found := slices.BinarySearchFunc(pops, name, func(p POP, name string) int { return cmp.Compare(p.Name, name) }); found {
			return pops[i], name != ""
		}
	}
	return POP{}, false
}

// Names returns the sorted names of the other POPs that are in the mesh or expected back.
func (l *List) Names() []string {
	names := slices.Clone(l.Missing)
	for _, p := range l.Peers {
		names = append(names, p.Name)
	}
	slices.Sort(names)
	return names
}

// IsAlive reports whether the POP with this name answers.
func (l *List) IsAlive(name string) bool {
	p, _ := l.Get(name)
	return p.Alive
}

// WithSelf returns a new slice with this POP, if it is a member, and then pops.
func (l *List) WithSelf(pops []POP) []POP {
	if l.Self.Name == "" {
		return slices.Clone(pops)
	}
	return append([]POP{l.Self}, pops...)
}

// Knows reports whether a POP is a member of the mesh or expected back.
func (l *List) Knows(name string) bool {
	_, member := l.Get(name)
	return member || slices.Contains(l.Missing, name)
}

// IsGone reports whether a POP does not come back: it has left, is forgotten, or is ephemeral and has stopped.
func (l *List) IsGone(name string) bool {
	p, _ := l.Get(name)
	hasEnded := p.Ephemeral && slices.Contains(l.Stopped, name)
	return p.Left || hasEnded || !l.Knows(name)
}

// Serving returns the live peers of a region, which is given as in Backend.At. The caller may change the result.
func (l *List) Serving(region string) []POP {
	return slices.DeleteFunc(slices.Clone(l.Alive), func(p POP) bool { return mesh.ReachOfRegion(p.Region) != region })
}
