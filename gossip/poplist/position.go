package poplist

import (
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/gossip/poptags"
)

// position returns the position of a POP: the one that its operator has set, or else that of its
// region, from regions or by default.
func (p POP) position(regions map[geo.Region]geo.Vector) geo.Vector {
	if at, err := parsePosition(p.Tags[poptags.Position]); err == nil {
		return at.Vector()
	}
	return p.Region.Locate(regions)
}

// RegionPositions returns the positions of the regions as their POPs report them: the middle of
// all positions in a region.
func (l *List) RegionPositions() map[geo.Region]geo.Vector {
	sums := map[geo.Region]geo.Vector{}
	for _, p := range l.WithSelf(l.Alive) {
		at, err := parsePosition(p.Tags[poptags.Position])
		if !p.Alive || p.Region == "" || err != nil {
			continue
		}
		v, sum := at.Vector(), sums[p.Region]
		sums[p.Region] = geo.Vector{X: sum.X + v.X, Y: sum.Y + v.Y, Z: sum.Z + v.Z}
	}
	for region, v := range sums {
		length := math.Sqrt(v.X*v.X + v.Y*v.Y + v.Z*v.Z)
		if length < 1e-9 { // opposite positions have no middle
			delete(sums, region)
			continue
		}
		sums[region] = geo.Vector{X: v.X / length, Y: v.Y / length, Z: v.Z / length}
	}
	return sums
}

func parsePosition(text string) (geo.Position, error) {
	lat, lon, _ := strings.Cut(text, ",")
	la, err1 := strconv.ParseFloat(lat, 64)
	lo, err2 := strconv.ParseFloat(lon, 64)
	if err1 != nil || err2 != nil || !(math.Abs(la) <= 90 && math.Abs(lo) <= 180) {
		return geo.Position{}, fmt.Errorf("invalid position %q: expected latitude,longitude", text)
	}
	return geo.Position{Lat: la, Lon: lo}, nil
}
