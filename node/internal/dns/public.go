package dns

import (
	"net/netip"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/geo/steering"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/replication/pops"
)

// publicPOPs has the data for answers of the public zones. It is immutable.
type publicPOPs struct {
	views  [2]steering.View // of the POPs with a public IPv4 address, and with an IPv6 address
	addrs  [2]map[string]netip.Addr
	faults map[popApp]bool         // POPs that do not listen for an app, or reach none of its backends
	lostBy map[netip.Addr][]string // the POPs that have reached a public address before, and reach it no more
}

// minWitnesses is the number of POPs that must have lost an address before it is left out. Its own POP can be one.
const minWitnesses = 2

// serves reports whether a POP of one of the views can serve an app, or is ready if app is "".
func (x *publicPOPs) serves(p steering.POP, app string) bool {
	return p.State == steering.Ready && (!p.Silent || x.views[0].Isolated) && !x.faults[popApp{p.Node, app}]
}

// anyServes reports whether a POP can serve an app at an address of either family.
func (x *publicPOPs) anyServes(app string) bool {
	serves := func(p steering.POP) bool { return x.serves(p, app) }
	return slices.ContainsFunc(x.views[0].POPs, serves) || slices.ContainsFunc(x.views[1].POPs, serves)
}

// addFaults adds the faults that the POPs have published. A POP that is silent or has lost its own address of
// a family is no witness against others.
func (x *publicPOPs) addFaults(faults []mesh.Fault, list *poplist.List) {
	for _, f := range faults {
		if f.App != "" {
			x.faults[popApp{f.POP, f.App}] = true
		}
		addr, err := netip.ParseAddr(f.Unreached)
		witness, _ := list.Get(f.POP)
		cutOff := func(own netip.Addr) bool {
			return own != addr && own.Is4() == addr.Is4() && slices.ContainsFunc(faults, func(g mesh.Fault) bool { return g.POP == f.POP && g.Unreached == own.String() })
		}
		if err == nil && witness.Alive && !slices.ContainsFunc(witness.PublicAddrs, cutOff) && !slices.Contains(x.lostBy[addr], f.POP) {
			x.lostBy[addr] = append(x.lostBy[addr], f.POP)
		}
	}
}

type popApp struct{ pop, app string }

// familyIndex returns the index of an address's kind in publicPOPs.
func familyIndex(v6 bool) int {
	if v6 {
		return 1
	}
	return 0
}

// updatePublic updates the data for answers of the public zones.
func (s *Server) updatePublic(now time.Time) {
	next := &publicPOPs{faults: map[popApp]bool{}, lostBy: map[netip.Addr][]string{}}
	list := s.parts.Mesh.POPs()
	listed, dead := append([]poplist.POP{s.cfg.Self}, list.Peers...), s.parts.Health.Dead(list.Peers, now)
	all := make([]steering.POP, len(listed))
	for i, p := range listed {
		if all[i] = s.candidate(p, now); all[i].Silent && dead[p.Name] {
			all[i].State = steering.Silent // also if this POP is cut off later
		}
	}
	isolated := isIsolated(all)
	for i := range next.views {
		next.views[i].Self, next.views[i].Isolated, next.addrs[i] = s.cfg.Self.Name, isolated, map[string]netip.Addr{}
	}
	next.addFaults(s.parts.Router.Snapshot().Faults, list)
	s.newPOPs.markNew(all, now)
	for at, p := range all {
		for _, a := range listed[at].PublicAddrs {
			i, p := familyIndex(a.Is6()), p
			if len(next.lostBy[a]) >= minWitnesses {
				p.State = steering.Of(p.State, steering.Failing)
			}
			next.views[i].POPs = append(next.views[i].POPs, p)
			next.addrs[i][p.Node] = a
		}
	}
	s.public.Store(next)
	s.updateUnserved(now)
}

// candidate returns a POP with the state by which package steering chooses.
func (s *Server) candidate(p poplist.POP, now time.Time) steering.POP {
	if p.Name == s.cfg.Self.Name {
		return steering.POP{Node: p.Name, Region: p.Region, Position: p.Position, State: s.parts.Readiness.State()}
	}
	if _, out := s.parts.POPs.Maintenance(p.Name); out {
		p.State = steering.Of(p.State, steering.Maintenance)
	}
	heard, known := s.parts.Health.LastHeard(p.Name)
	silent := !p.Alive || known && now.Sub(heard) > pops.SilentAfter
	return steering.POP{Node: p.Name, Region: p.Region, Position: p.Position, State: p.State, Silent: silent}
}

// isIsolated reports whether this POP hears so few other POPs that it is probably cut off itself. Dead POPs do
// not count.
func isIsolated(all []steering.POP) bool {
	heard, dead := 0, 0
	for _, p := range all {
		if !p.Silent {
			heard++
		} else if p.State == steering.Silent {
			dead++
		}
	}
	return steering.Isolated(heard, len(all)-dead)
}

// Choose returns the POPs to which the clients in the network of a client should go for an app, the best
// first.
func (s *Server) Choose(app string, client netip.Addr) (names []string) {
	names, _, _ = s.choose(app, s.network(client), client.Is6())
	return names
}

// choose returns the POPs to which clients of a network should go for an app, and their public addresses
// of one kind. An invalid network means that the client is unknown. settled is false if the answer may
// change soon.
func (s *Server) choose(app string, client netip.Prefix, v6 bool) (names []string, addrs []netip.Addr, settled bool) {
	public := s.public.Load()
	if public == nil {
		return nil, nil, false
	}
	c := steering.Client{}
	if client.IsValid() {
		place := s.parts.Countries.Lookup(client.Addr())
		c = steering.Client{Position: place.At, Network: client.String(), Place: place}
	}
	i := familyIndex(v6)
	chosen, settled := public.views[i].Choose(c, func(node string) bool { return !public.faults[popApp{node, app}] })
	if len(chosen) > 0 && !public.serves(chosen[0], app) && public.anyServes(app) {
		return nil, nil, false // clients use the other family
	}
	for _, p := range chosen {
		names, addrs = append(names, p.Node), append(addrs, public.addrs[i][p.Node])
	}
	return names, addrs, settled
}

// Longest networks for which public DNS has answers of their own (RFC 7871, 11.1).
const maxNetwork4, maxNetwork6 = 24, 56

// network returns the network around an address whose clients all get the same answers.
func (s *Server) network(addr netip.Addr) netip.Prefix {
	longest := maxNetwork6
	if addr.Is4() {
		longest = maxNetwork4
	}
	p, _ := addr.Prefix(min(s.parts.Countries.Network(addr).Bits(), longest)) // fails for no length that an address has
	return p
}

// frontDoor implements nameserver.FrontDoor.
type frontDoor struct{ *Server }

// PublicPOPs implements nameserver.FrontDoor.
func (f frontDoor) PublicPOPs(app string, client netip.Prefix, v6 bool) (addrs []netip.Addr, settled bool) {
	f.unserved.count(app)
	_, addrs, settled = f.choose(app, client, v6)
	return addrs, settled
}

// PublicNetwork implements nameserver.FrontDoor.
func (f frontDoor) PublicNetwork(addr netip.Addr) netip.Prefix { return f.network(addr) }

// PublicReady implements nameserver.FrontDoor.
func (f frontDoor) PublicReady() bool { return f.parts.Mesh.HasRows() }
