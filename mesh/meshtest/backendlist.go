package meshtest

import (
	"github.com/edgeproxy/edgeproxy/mesh"
)

// Backends returns copies of the backends, by id.
func Backends(set mesh.Backends) (all []mesh.Backend) {
	for b := range set.All() {
		all = append(all, *b)
	}
	return all
}

// AddBackends replaces a set by one with further backends.
func AddBackends(set *mesh.Backends, more ...mesh.Backend) {
	for _, b := range more {
		*set = set.With(map[string]*mesh.Backend{b.ID: &b})
	}
}

// EditBackends replaces a set by one with changed backends. change gets the result of Backends.
func EditBackends(set *mesh.Backends, change func(all []mesh.Backend)) {
	all := Backends(*set)
	change(all)
	*set = mesh.NewBackends(all...)
}
