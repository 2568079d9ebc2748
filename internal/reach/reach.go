// Package reach tells which POPs can connect to a backend, by its column pop. That value is in
// Backend.At and Backend.Through, and has three forms:
//
//	""           every POP
//	"fra-1"      that POP
//	"region:eu"  the POPs of exactly that region, and not those of eu-fra
//
// No POP's name has a colon, so a region cannot be taken for a POP.
package reach

import (
	"strings"

	"github.com/edgeproxy/edgeproxy/geo"
)

const regionPrefix = "region:"

// Parse returns the value with the code of its region in lower case. An invalid value is returned with the error:
// it names no POP, while "" would let every POP connect.
func Parse(at string) (string, error) {
	if !IsRegion(at) {
		return at, nil
	}
	region, err := geo.ParseRegion(string(Region(at)))
	if err != nil {
		return at, err
	}
	return OfRegion(region), nil
}

// OfRegion returns the value that stands for all POPs of a region.
func OfRegion(r geo.Region) string { return regionPrefix + string(r) }

// Region returns the region that the value stands for, or "" if it has another form.
func Region(at string) geo.Region {
	if code, ok := strings.CutPrefix(at, regionPrefix); ok {
		return geo.Region(code)
	}
	return ""
}

// IsRegion reports whether the value stands for a region.
func IsRegion(at string) bool { return strings.HasPrefix(at, regionPrefix) }

// IsOnePOP reports whether the value names one POP, which then sees all connections to the backend.
func IsOnePOP(at string) bool { return at != "" && !IsRegion(at) }

// Names reports whether the value names this POP or its region.
func Names(at, pop string, region geo.Region) bool {
	if IsRegion(at) {
		return Region(at) == region
	}
	return at != "" && at == pop
}
