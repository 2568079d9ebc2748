package admin

import (
	"cmp"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/gossip/poptags"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// Load returns the distribution of the mesh's load. backends are all backends. rates has the new connections
// per second of this POP, node, to each of them. reported has the counts of the POPs that report, members are
// all POPs.
func Load(node string, backends []api.Backend, rates map[string]float64, reported []route.Reported, members []api.Member, now time.Time) api.Load {
	l := api.Load{Node: node, Time: now.UTC(), POPs: popLoads(reported, members, now), Backends: make([]api.BackendLoad, len(backends))}
	for i, b := range backends {
		load := api.BackendLoad{Backend: b, Rate: rates[b.ID], ByPOP: map[string]int64{}}
		for _, r := range reported {
			if c := r.Counts[b.ID]; c > 0 {
				load.ByPOP[r.POP] = c
			}
		}
		if b.HardLimit > 0 {
			load.Headroom = new(b.HardLimit - b.Connections + b.FreeStreams)
		}
		l.Backends[i] = load
	}
	slices.SortFunc(l.Backends, func(a, b api.BackendLoad) int { return cmp.Compare(a.ID, b.ID) })
	return l
}

// popLoads returns first the POPs that report, in their order, and then the members that do
// not.
func popLoads(reported []route.Reported, members []api.Member, now time.Time) []api.POPLoad {
	var all []api.POPLoad
	byName := map[string]api.Member{}
	for _, m := range members {
		byName[m.Name] = m
	}
	for _, r := range reported {
		m := byName[r.POP]
		lag := max(0, float64(now.Sub(r.At))/float64(time.Millisecond))
		all = append(all, api.POPLoad{
			Node: r.POP, Region: m.Region, Status: m.Status, RTT: m.RTT, Lag: &lag, Connections: r.Connections(), Rate: r.Rate,
		})
		delete(byName, r.POP)
	}
	for _, m := range members {
		if _, unreported := byName[m.Name]; unreported && poptags.IsPOP(m.Tags) {
			all = append(all, api.POPLoad{Node: m.Name, Region: m.Region, Status: m.Status, RTT: m.RTT})
		}
	}
	return all
}
