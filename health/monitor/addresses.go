package monitor

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/geo/steering"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/health/checker"
	"github.com/edgeproxy/edgeproxy/mesh"
)

const maxWatchers = 3 // other POPs that probe a public address

// watched returns the POPs whose public addresses this POP probes: itself, and the live POPs that follow it by name.
func watched(list *poplist.List) []poplist.POP {
	next, _ := slices.BinarySearchFunc(list.Alive, list.Self.Name, func(p poplist.POP, name string) int { return strings.Compare(p.Name, name) })
	pops := []poplist.POP{list.Self}
	for i := range min(maxWatchers, len(list.Alive)) {
		pops = append(pops, list.Alive[(next+i)%len(list.Alive)])
	}
	return pops
}

// wantAddresses adds a probe for each public address that this POP watches, if the mesh has a public zone. The probes go
// to port 53, so there are none if that port can lead to a backend.
func (m *Monitor) wantAddresses(all probes, list *poplist.List, now time.Time) {
	isDNS := func(addr string) bool { return strings.HasSuffix(addr, ":53") }
	if !list.Self.NameServer && !slices.ContainsFunc(list.Alive, func(p poplist.POP) bool { return p.NameServer }) ||
		slices.ContainsFunc(m.router.Snapshot().Services, func(s mesh.Service) bool { return slices.ContainsFunc(s.Listen, isDNS) }) {
		return
	}
	for _, pop := range slices.DeleteFunc(watched(list), func(p poplist.POP) bool { return isDNS(p.ClientAddr) }) {
		for _, addr := range pop.PublicAddrs {
			if pop.Addr.IsLoopback() && !addr.IsLoopback() {
				continue // a mesh on one machine has no view from outside, and its public addresses are often made up
			}
			all.want(mesh.Fault{Unreached: addr.String()}, now, func(ctx context.Context, p *probe) error {
				err := m.probeAddress(ctx, pop, addr)
				if err == nil {
					p.reached = true
				} else if p.reached {
					return fmt.Errorf("the POP no longer reaches the public address of POP %s (%w)", pop.Name, err)
				}
				return nil
			})
		}
	}
}

// probeAddress returns an error if a POP's public address does not answer. A refusal is an answer if no DNS server
// listens there.
func (m *Monitor) probeAddress(ctx context.Context, pop poplist.POP, addr netip.Addr) error {
	if pop.Name == m.self.Node && isOnDeadLink(addr) {
		return errors.New("the network interface that has this POP's public address is down")
	}
	err := m.checker.Check(ctx, checker.Target{Addr: netip.AddrPortFrom(addr, 53), Check: probeCheck})
	if errors.Is(err, syscall.ECONNREFUSED) && !slices.Contains(pop.InternalPorts, "53") {
		return nil
	}
	return err
}

// isOnDeadLink reports whether the address is on an interface that is down or has no carrier. This machine can
// still connect to such an address.
func isOnDeadLink(addr netip.Addr) bool {
	links, _ := net.Interfaces() // none after an error
	return slices.ContainsFunc(links, func(link net.Interface) bool {
		if link.Flags&net.FlagRunning != 0 {
			return false
		}
		addrs, _ := link.Addrs()
		return slices.ContainsFunc(addrs, func(a net.Addr) bool { return strings.HasPrefix(a.String(), addr.String()+"/") })
	})
}

// Dead returns the names of the peers that went silent while this POP went on hearing at least half of the rest. Their
// silence is no sign that this POP is cut off.
func (m *Monitor) Dead(peers []poplist.POP, now time.Time) map[string]bool {
	if !slices.ContainsFunc(peers, func(p poplist.POP) bool { return !p.Alive }) {
		return nil
	}
	heardAt, names, dead := map[string]time.Time{}, []string{}, map[string]bool{}
	for _, p := range peers {
		at, known := m.LastHeard(p.Name)
		if !known && p.Alive {
			at = now
		}
		heardAt[p.Name], names = at, append(names, p.Name)
	}
	slices.SortFunc(names, func(a, b string) int { return heardAt[a].Compare(heardAt[b]) })
	for i, name := range names {
		overdue := heardAt[name].Add(checkerTimeout)
		later, _ := slices.BinarySearchFunc(names, overdue, func(name string, t time.Time) int { return heardAt[name].Compare(t) })
		if now.Before(overdue) || steering.Isolated(1+len(names)-later, 1+len(names)-i) {
			break
		}
		dead[name] = true
	}
	return dead
}
