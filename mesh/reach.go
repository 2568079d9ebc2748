package mesh

import (
	"strings"

	"github.com/edgeproxy/edgeproxy/geo"
)

// This file tells which POPs can connect to a backend, by its column pop. That value is in
// Backend.At and Backend.Through, and has three forms:
//
//	""           every POP
//	"fra-1"      that POP
//	"region:eu"  the POPs of exactly that region, and not those of eu-fra
//
// No POP's name has a colon, so a region cannot be taken for a POP.

const regionPrefix = "region:"

// ParseReach returns the value with the code of its region in lower case. An invalid value is returned with the error:
// it names no POP, while "" would let every POP connect.
func ParseReach(at string) (string, error) {
	if !ReachIsRegion(at) {
		return at, nil
	}
	region, err := geo.ParseRegion(string(ReachRegion(at)))
	if err != nil {
		return at, err
	}
	return ReachOfRegion(region), nil
}

// ReachOfRegion returns the value that stands for all POPs of a region.
func ReachOfRegion(r geo.Region) string { return regionPrefix + string(r) }

// ReachRegion returns the region that the value stands for, or "" if it has another form.
func ReachRegion(at string) geo.Region {
	if code, ok := strings.CutPrefix(at, regionPrefix); ok {
		return geo.Region(code)
	}
	return ""
}

// ReachIsRegion reports whether the value stands for a region.
func ReachIsRegion(at string) bool { return strings.HasPrefix(at, regionPrefix) }

// ReachIsOnePOP reports whether the value names one POP, which then sees all connections to the backend.
func ReachIsOnePOP(at string) bool { return at != "" && !ReachIsRegion(at) }

// Reaches reports whether the value names this POP or its region.
func Reaches(at, pop string, region geo.Region) bool {
	if ReachIsRegion(at) {
		return ReachRegion(at) == region
	}
	return at != "" && at == pop
}
