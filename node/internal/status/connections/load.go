package connections

import (
	"cmp"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/gossip/membership"
	"github.com/edgeproxy/edgeproxy/gossip/poptags"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/replication"
	"github.com/edgeproxy/edgeproxy/node/internal/status/failures"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// Loads adds up the connections that the POPs report.
type Loads struct {
	Self     mesh.POP
	Router   *route.Router
	Mesh     replication.Source
	Local    *replication.Load // reports for a POP without a mesh
	Outcomes *failures.Monitor
}

// POPs returns the load of each POP, first that of this one.
func (l *Loads) POPs() []api.POPLoad {
	all, _ := l.read(time.Now())
	return all
}

// read returns the load of each POP, and the counts of those that report.
func (l *Loads) read(now time.Time) (all []api.POPLoad, reported []reports.Report) {
	members := []api.Member{{Name: l.Self.Node, Region: string(l.Self.Region), Status: membership.StatusAlive, RTT: new(float64)}}
	if m := l.Mesh.Replication(); m != nil {
		members, reported = m.Members(), m.Reported(now)
	} else {
		reported = l.Local.Reported(now, 0)
	}
	all = popLoads(reported, members, now)
	l.Outcomes.AddNewClients(all, now)
	l.Outcomes.AddWaiting(all, now)
	return all, reported
}

// With returns the load of each POP, and how that of each of the backends is distributed.
func (l *Loads) With(backends []api.Backend) api.Load {
	now := time.Now()
	pops, reported := l.read(now)
	rates, all := l.Router.SlotRates(now), make([]api.BackendLoad, len(backends))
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
		all[i] = load
	}
	slices.SortFunc(all, func(a, b api.BackendLoad) int { return cmp.Compare(a.ID, b.ID) })
	return api.Load{Node: l.Self.Node, Time: now.UTC(), POPs: pops, Backends: all}
}

// popLoads returns first the POPs that report, in their order, and then the members that do
// not.
func popLoads(reported []reports.Report, members []api.Member, now time.Time) []api.POPLoad {
	var all []api.POPLoad
	byName := map[string]api.Member{}
	for _, m := range members {
		byName[m.Name] = m
	}
	for _, r := range reported {
		m := byName[r.POP]
		lag := max(0, float64(now.Sub(r.At))/float64(time.Millisecond))
		all = append(all, api.POPLoad{
			Node: r.POP, Region: m.Region, Status: m.Status, RTT: m.RTT, Lag: &lag, Connections: r.Connections(), Rate: r.Rate(),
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
