package dns

import (
	"slices"
	"testing"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/geo/steering"
	"github.com/edgeproxy/edgeproxy/node/internal/dns/nameserver"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

func viewOf(regions []geo.Region) (v steering.View) {
	for _, r := range regions {
		v.POPs = append(v.POPs, steering.POP{Node: string(r), Region: r, Position: r.Locate(nil), State: steering.Ready})
	}
	return v
}

// relayed returns the countries that are served outside the region of a POP that DNS names.
func relayed(regions []geo.Region, tuning route.Tuning) (codes []string) {
	view, pops := viewOf(regions), routers(regions, tuning)
	for _, code := range countries.Codes() {
		country, _ := countries.Place(code)
		named, _ := view.Choose(steering.Client{Position: country.At, Place: country}, func(string) bool { return true })
		if len(named) == 0 || slices.ContainsFunc(named, func(p steering.POP) bool { return servedIn(pops[p.Region], country) != p.Region }) {
			codes = append(codes, code)
		}
	}
	return codes
}

func TestNoCountryIsRelayedWithNearest(t *testing.T) {
	for _, regions := range meshes {
		for _, tuning := range []route.Tuning{{KeepsNear: true}, {KeepsNear: true, ByDistance: true}} {
			if codes := relayed(regions, tuning); len(codes) > 0 {
				t.Errorf("%v with %+v relays %v", regions, tuning, codes)
			}
		}
	}
}

func TestRelayedCountriesAreThoseThatTheRoutersRelay(t *testing.T) {
	for _, regions := range meshes {
		s := &Server{cfg: Config{DNS: nameserver.Config{Public: []string{"example.com"}}}, parts: Parts{Router: routers(regions, route.Tuning{})[regions[0]]}}
		view := viewOf(regions)
		view.POPs[1].New = true // as right after the zone was set
		s.public.Store(&publicPOPs{views: [2]steering.View{view}})
		if got, want := s.RelayedCountries(countries), relayed(regions, route.Tuning{}); len(want) == 0 || !slices.Equal(got, want) {
			t.Errorf("%v: got %v, want %v", regions, got, want)
		}
	}
}
