package mesh

import "sync"

// serviceState belongs to all snapshots that share their services.
type serviceState struct {
	services []Service
	routes   parsedRoutes
	derived  sync.Map // has a func() T for each *Derived[T] that was used
}

// SharesServices reports, without reading them, whether Services, Closed, NamedBy, Sites and OffDefault are known to be
// those of an earlier snapshot, which may be nil. If so, all snapshots between the two had them too.
func (s *Snapshot) SharesServices(earlier *Snapshot) bool {
	return earlier != nil && s.state != nil && s.state == earlier.state && SameSlice(s.Services, earlier.Services)
}

// Derived is a value that follows from the services. It is computed when it is first used, and kept until they change.
// Declare it as a variable of a package.
type Derived[T any] struct{ compute func(*Snapshot) T }

// NewDerived returns a derived value. compute may read only Services, Closed, NamedBy and Sites, and other
// derived values.
func NewDerived[T any](compute func(*Snapshot) T) *Derived[T] { return &Derived[T]{compute} }

// Of returns the value for a snapshot. It must not be changed.
func (d *Derived[T]) Of(s *Snapshot) T {
	state := s.state
	if state == nil || !SameSlice(s.Services, state.services) { // another package has set the services
		return d.compute(s)
	}
	value, ok := state.derived.Load(d)
	if !ok {
		value, _ = state.derived.LoadOrStore(d, sync.OnceValue(func() T { return d.compute(s) }))
	}
	return value.(func() T)()
}
