package dns

import (
	"fmt"
	"maps"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

// meshes have a POP and a backend in each region. Their regions are sorted.
var meshes = [][]geo.Region{
	{"ap", "eu", "sa", "us"},
	{"af-jnb", "ap", "eu", "us"},
	{"af-los", "ap-dxb", "ap-ist", "ap-syd", "eu-lhr", "sa-gru", "us-mia", "us-sjc"},
}

var countries, _ = geo.NewTable(nil)

// routers returns the router of each POP of a mesh.
func routers(regions []geo.Region, tuning route.Tuning) map[geo.Region]*route.Router {
	all := map[geo.Region]*route.Router{}
	for _, own := range regions {
		snap := &mesh.Snapshot{Self: mesh.POP{Node: string(own), Region: own, Position: own.Locate(nil)}, Positions: map[geo.Region]geo.Vector{}}
		for _, r := range regions {
			addr := netip.MustParseAddrPort("10.0.0.1:80")
			meshtest.AddBackends(&snap.Backends, mesh.Backend{ID: string(r), App: "web", Region: r, Addr: addr, Healthy: true, Weight: 1, SoftLimit: 50})
			snap.Positions[r] = r.Locate(nil)
		}
		all[own] = route.NewRouter(affinity.NewAddresses(0, 0))
		all[own].Tune(tuning)
		all[own].Update(snap, time.Now())
	}
	return all
}

// servedIn returns the region of the backend that a client gets.
func servedIn(r *route.Router, client geo.Place) geo.Region {
	choice := r.Pick(route.Query{App: "web", Place: client}, nil, time.Now(), 1)
	choice.Slot.Release(0)
	return choice.Backend.Region
}

// defaultRegions returns, for each mesh, the regions that serve a client at its POPs, and the countries that get them.
func defaultRegions() string {
	var text strings.Builder
	for _, regions := range meshes {
		pops, codes := routers(regions, route.Tuning{}), map[string][]string{}
		for _, code := range countries.Codes() {
			country, _ := countries.Place(code)
			served := ""
			for _, pop := range regions {
				served += " " + string(servedIn(pops[pop], country))
			}
			codes[served] = append(codes[served], code)
		}
		fmt.Fprintln(&text, "POPs", regions)
		for _, served := range slices.Sorted(maps.Keys(codes)) {
			for line := range slices.Chunk(codes[served], 30) {
				fmt.Fprintf(&text, "%s: %s\n", served, strings.Join(line, " "))
			}
		}
	}
	return text.String()
}

// Teams keep data by region. The file is the result of defaultRegions in version 0.8, and must not be updated.
func TestEachCountryKeepsItsReleasedRegionByDefault(t *testing.T) {
	want, err := os.ReadFile("testdata/regions-0.8.txt")
	if err != nil {
		t.Fatal(err)
	}
	if got := defaultRegions(); got != string(want) {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}
