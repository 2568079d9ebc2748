//go:build slow

package networks

import (
	"fmt"
	"math"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/miekg/dns"
)

// largestCities has the position of the largest city in each of 30 countries, from GeoNames.
var largestCities = map[string]geo.Position{
	"BR": {Lat: -23.5, Lon: -46.6}, // Sao Paulo
	"AR": {Lat: -34.6, Lon: -58.4}, // Buenos Aires
	"CL": {Lat: -33.5, Lon: -70.6}, // Santiago
	"CO": {Lat: 4.6, Lon: -74.1},   // Bogota
	"PE": {Lat: -12.0, Lon: -77.0}, // Lima
	"CA": {Lat: 45.5, Lon: -73.6},  // Montreal
	"MX": {Lat: 19.4, Lon: -99.1},  // Mexico City
	"DE": {Lat: 52.5, Lon: 13.4},   // Berlin
	"FR": {Lat: 48.9, Lon: 2.3},    // Paris
	"GB": {Lat: 51.5, Lon: -0.1},   // City of London
	"IT": {Lat: 41.9, Lon: 12.5},   // Rome
	"ES": {Lat: 40.4, Lon: -3.7},   // Madrid
	"PL": {Lat: 52.2, Lon: 21.0},   // Warsaw
	"SE": {Lat: 59.3, Lon: 18.1},   // Stockholm
	"RU": {Lat: 55.8, Lon: 37.6},   // Moscow
	"JP": {Lat: 35.7, Lon: 139.7},  // Tokyo
	"SG": {Lat: 1.3, Lon: 103.9},   // Singapore
	"KR": {Lat: 37.6, Lon: 127.0},  // Seoul
	"IN": {Lat: 19.1, Lon: 72.9},   // Mumbai
	"CN": {Lat: 31.2, Lon: 121.5},  // Shanghai
	"VN": {Lat: 10.8, Lon: 106.6},  // Ho Chi Minh City
	"ID": {Lat: -6.2, Lon: 106.8},  // Jakarta
	"AE": {Lat: 25.1, Lon: 55.2},   // Dubai
	"AU": {Lat: -33.9, Lon: 151.2}, // Sydney
	"NZ": {Lat: -36.9, Lon: 174.8}, // Auckland
	"KE": {Lat: -1.3, Lon: 36.8},   // Nairobi
	"ZA": {Lat: -33.9, Lon: 18.4},  // Cape Town
	"NG": {Lat: 6.5, Lon: 3.4},     // Lagos
	"EG": {Lat: 30.1, Lon: 31.2},   // Cairo
	"MA": {Lat: 33.6, Lon: -7.6},   // Casablanca
}

// TestTenPOPsAndThirtyCountries: the first answer of DNS is at most 1,000 km farther from a country's largest city than the best POP.
func TestTenPOPsAndThirtyCountries(t *testing.T) {
	needs.Declare(t, needs.Time)
	regions := []geo.Region{"us-iad", "us-sjc", "sa-gru", "eu-lhr", "eu-fra", "af-jnb", "ap-bom", "ap-sin", "ap-nrt", "ap-syd"}
	m, positions := harness.PlanMesh(t, len(regions), harness.WithDNS, "EDGEPROXY_PUBLIC_ZONE=edge.example.com"), map[string]geo.Position{}
	countries, file := map[string]string{}, t.TempDir()+"/countries.mmdb"
	for i, country := range harness.SortedKeys(largestCities) {
		countries[fmt.Sprintf("11.0.%d.0/24", i)] = country
	}
	harness.Overwrite(t, file, harness.CountryFile(t, 6, countries))
	m.POPs[0].SetEnv("EDGEPROXY_GEOIP_PATH", file)
	for i, p := range m.POPs {
		addr := fmt.Sprint("203.0.113.", i+1)
		positions[addr], _ = geo.RegionPosition(regions[i])
		p.SetEnv("EDGEPROXY_REGION", string(regions[i]))
		p.SetEnv("EDGEPROXY_PUBLIC_ADDR", addr)
	}
	m.Start(t)
	m.POPs[0].SQL(t, harness.InsertSQL(harness.StartBackend(t, "b", "us-iad").Row().WithApp("web")))
	var worst float64
	harness.Eventually(t, harness.WaitTimeout, func() error { // DNS names a POP ten seconds after it has become ready
		worst = 0
		for network, country := range countries {
			city := largestCities[country]
			answer, err := m.POPs[0].QueryDNS(harness.Lookup{Name: "web.edge.example.com", Qtype: "A", Subnet: network})
			if err != nil || len(answer.Answer) == 0 {
				return fmt.Errorf("%s: no answer: %v", country, err)
			}
			best := math.Inf(1)
			for _, at := range positions {
				best = min(best, at.Vector().Distance(city.Vector()))
			}
			first := answer.Answer[0].(*dns.A).A.String()
			if worst = max(worst, positions[first].Vector().Distance(city.Vector())-best); worst > 1000 {
				return fmt.Errorf("%s gets %s, which is %.0f km farther than the best POP", country, first, worst)
			}
		}
		return nil
	})
	t.Logf("%d countries: at most %.0f km farther than the best POP", len(largestCities), worst)
}

func TestAgentTakesTheRegionOfItsPOP(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartPOP(t, nil, "EDGEPROXY_REGION=us-sjc", "EDGEPROXY_ALLOW_BACKENDS=127.0.0.0/8")
	harness.StartAgent(t, harness.StartBackend(t, "web-1", "eu"), []*harness.POP{p}, "--region", "")
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if got := p.Backends(t)["web-1"].Region; got != "us-sjc" {
			return fmt.Errorf("region %q", got)
		}
		return nil
	})
}
