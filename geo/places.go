package geo

import (
	_ "embed" // places.csv
	"slices"
	"strings"
	"sync"
)

// The origin of this file is in NOTICE at the root.
//
//go:embed places.csv
var placesCSV string

// City is a city with data centres.
type City struct {
	Name     string // such as "san-jose"
	Region   Region // the region of its country and an airport code, such as "us-sjc"
	Country  string // ISO 3166-1 alpha-2
	Position Position
}

// Cities returns the cities that have a region of their own, by continent. The caller owns the slice.
func Cities() []City { return slices.Clone(cities()) }

var cities = sync.OnceValue(func() (all []City) {
	for _, line := range strings.Fields(placesCSV)[1:] { // after the heading: name,region,country,geonames_id,lat,lon
		row := strings.SplitN(line, ",", 5)
		at, _ := ParsePosition(row[4]) // a test checks the file
		all = append(all, City{row[0], Region(row[1]), row[2], at})
	}
	return all
})

// Parent returns the region to which r belongs: the part before the first hyphen, or else r itself.
func (r Region) Parent() Region {
	if i := strings.IndexByte(string(r), '-'); i > 0 {
		return r[:i]
	}
	return r
}

// Locate returns the position of r or else of its parent, from known or else from RegionPosition. It returns the
// unknown Vector if there is none.
func (r Region) Locate(known map[Region]Vector) Vector {
	for _, region := range [...]Region{r, r.Parent()} {
		if at, ok := known[region]; ok {
			return at
		}
		if at, ok := RegionPosition(region); ok {
			return at.Vector()
		}
	}
	return Vector{}
}
