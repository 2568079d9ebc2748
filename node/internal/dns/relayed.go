package dns

import (
	"fmt"
	"maps"
	"slices"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/geo/steering"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// RelayedCountries returns the codes of the countries that gain by client_region: nearest. For some app, public DNS sends
// them to a POP that relays them to another region, although its own has backends. It passes over all backends.
func (s *Server) RelayedCountries(countries *geo.Table) (codes []string) {
	if s == nil || !s.hasPublicZones() {
		return nil
	}
	public, layouts := s.public.Load(), appLayouts(s.parts.Router.Snapshot())
	views := []steering.View{allReady(public.views[0]), allReady(public.views[1])}
	for _, code := range countries.Codes() {
		country, _ := countries.Place(code)
		var named []steering.POP
		for _, view := range views {
			chosen, _ := view.Choose(steering.Client{Position: country.At, Place: country}, func(string) bool { return true })
			named = append(named, chosen...)
		}
		if !country.Pinned && slices.ContainsFunc(layouts, func(l layout) bool { return l.relays(country, named) }) {
			codes = append(codes, code)
		}
	}
	return codes
}

// allReady returns the view as it is while all POPs serve.
func allReady(v steering.View) (ready steering.View) {
	for _, p := range v.POPs {
		ready.POPs = append(ready.POPs, steering.POP{Node: p.Node, Region: p.Region, Position: p.Position, State: steering.Ready})
	}
	return ready
}

// layout has the regions in which an app has backends.
type layout []geo.Site

// appLayouts returns the layouts of the apps. Most apps share one.
func appLayouts(snap *mesh.Snapshot) []layout {
	byApp, distinct := map[string]layout{}, map[string]layout{}
	for b := range snap.Backends.All() {
		if (b.Routable() || b.MayWake()) && !byApp[b.App].has(b.Region) {
			byApp[b.App] = append(byApp[b.App], geo.Site{Region: b.Region, At: snap.Positions[b.Region]})
		}
	}
	for _, l := range byApp {
		distinct[fmt.Sprint(l)] = l
	}
	return slices.Collect(maps.Values(distinct))
}

func (l layout) has(r geo.Region) bool {
	return slices.ContainsFunc(l, func(s geo.Site) bool { return s.Region == r })
}

// relays reports whether one of the POPs is near the country and has backends, but sends the country to another region.
// It assumes nested regions, so it can err for those with region_order: distance.
func (l layout) relays(country geo.Place, pops []steering.POP) bool {
	near := geo.Near(country, len(l), func(i int) (geo.Site, bool) { return l[i], true })
	isHome := func(s geo.Site) bool { return s.Region.Parent() == near.Home }
	servesAbroad := func(p steering.POP) bool {
		return p.Region.Parent() != near.Home && l.has(p.Region) && near.Reaches(p.Position)
	}
	return slices.ContainsFunc(l, isHome) && slices.ContainsFunc(pops, servesAbroad)
}
