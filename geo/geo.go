// Package geo maps countries to regions of the mesh, computes distances on the Earth, and says which regions are near a client.
//
//	table, err := geo.NewTable(map[string]geo.Region{"TR": geo.EU}) // nil: the defaults
//	place, ok := table.Place("br")                                  // {Country: "BR", Region: "sa", At: near São Paulo}
//	home, err := geo.ParsePosition("-23.55,-46.63")                 // EDGEPROXY_POSITION
//	if at := home.Vector(); at.Known() && place.At.Known() {
//		km := at.Distance(place.At)
//	}
//
// Results depend only on the arguments and on the embedded countries.csv and places.csv. A Table is immutable,
// so goroutines can share it. Place and Distance do not allocate. A zero Region, Vector or Place means "unknown". The
// distance to an unknown Vector is infinite.
//
// The package does not map addresses to countries (geo/mmdb does), does not know which POPs exist, and does not choose
// one.
package geo

import (
	"fmt"
	"strings"
)

// Region is the short lower-case code of a part of the mesh, such as "eu". Operators can define their own. The empty
// Region means none or unknown.
type Region string

// The regions that countries map to by default. AF has no default position, as in the Rust edgeProxy.
const (
	SA Region = "sa" // South America
	US Region = "us" // North and Central America
	EU Region = "eu" // Europe
	AP Region = "ap" // Asia and the Pacific
	AF Region = "af" // Africa
)

// maxRegion is the length of the longest code. It is limited because regions are in DNS names, metric labels and
// packets.
const maxRegion = 32

// ParseRegion trims and lower-cases s and checks that it is 1 to 32 characters of a-z, 0-9, '-' and '_'.
func ParseRegion(s string) (Region, error) {
	code := []byte(strings.TrimSpace(s))
	if len(code) == 0 || len(code) > maxRegion {
		return "", regionError(s)
	}
	for i, c := range code {
		switch {
		case 'A' <= c && c <= 'Z':
			// Not strings.ToLower: it turns some letters outside ASCII (the Kelvin sign) into ASCII ones.
			code[i] = c + ('a' - 'A')
		case 'a' <= c && c <= 'z', '0' <= c && c <= '9', c == '-', c == '_':
		default:
			return "", regionError(s)
		}
	}
	return Region(code), nil
}

func regionError(s string) error {
	const rule = "must be 1 to 32 characters of a-z, 0-9, '-' and '_', such as \"eu\""
	if len(s) > 2*maxRegion {
		return fmt.Errorf("invalid region %q… (%d bytes): %s", s[:maxRegion], len(s), rule)
	}
	return fmt.Errorf("invalid region %q: %s", s, rule)
}

// RegionPosition returns the default position of a region, for use if no POP in it has a position: the city that most
// networks of the region reach fastest. It returns false if the region has none; only SA, US, EU, AP and the
// regions of Cities do.
func RegionPosition(r Region) (Position, bool) {
	switch r {
	case SA:
		return Position{Lat: -23.55, Lon: -46.63}, true // São Paulo
	case US:
		return Position{Lat: 39.04, Lon: -77.49}, true // Ashburn
	case EU:
		return Position{Lat: 50.11, Lon: 8.68}, true // Frankfurt
	case AP:
		return Position{Lat: 1.35, Lon: 103.82}, true // Singapore
	}
	for _, city := range cities() {
		if city.Region == r {
			return city.Position, true
		}
	}
	return Position{}, false
}
