package warnings

import (
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// isInUse reports whether the clients of a service get a certificate for some host name.
func (v *view) isInUse(c api.Certificate) bool {
	for _, s := range v.snap.Services {
		if s.Mode != mesh.TLSTerminate || s.Cert == mesh.SourceSelfSigned {
			continue
		}
		for _, host := range slices.Concat(s.SNI, c.Names) {
			isServed := len(s.SNI) == 0 || slices.Contains(s.SNI, "*") || nameMatch(s.SNI, host) != noMatch
			if isServed && v.isChosenFor(host, c) {
				return true
			}
		}
	}
	return false
}

// isChosenFor reports whether a certificate has a host name, and no later one matches that name as well.
func (v *view) isChosenFor(host string, c api.Certificate) bool {
	match := nameMatch(c.Names, host)
	replaces := func(other api.Certificate) bool {
		return other.NotAfter.After(c.NotAfter) && nameMatch(other.Names, host) >= match
	}
	return match != noMatch && !slices.ContainsFunc(v.Certificates, replaces)
}

// The results of nameMatch, the best last.
const (
	noMatch = iota
	wildcardMatch
	exactMatch
)

func nameMatch(names []string, host string) int {
	_, parent, _ := strings.Cut(host, ".")
	switch {
	case slices.Contains(names, host):
		return exactMatch
	case slices.Contains(names, "*."+parent):
		return wildcardMatch
	}
	return noMatch
}
