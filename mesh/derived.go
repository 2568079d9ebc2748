package mesh

import (
	"sync"
	"weak"
)

// serviceState belongs to all snapshots that share their services.
type serviceState struct {
	services []Service
	parsed   map[string]*parsedService // by app
	derived  sync.Map                  // has a func() T for each *Derived[T] that was used
	own      []*sync.Map               // for each service: a T for each *PerService[T] that was used

	// Several readers ask for the differences from the state before, so Update keeps them.
	base    weak.Pointer[serviceState] // weak, or each state would keep all earlier ones
	changed []string                   // ServicesSince of base
}

// newServiceState returns the state of some services. Those that are the same in an earlier state, which may be nil,
// keep their values of PerService.
func newServiceState(services []Service, parsed map[string]*parsedService, earlier *serviceState) *serviceState {
	state := &serviceState{services: services, parsed: parsed, own: make([]*sync.Map, len(services))}
	if earlier == nil {
		earlier = &serviceState{}
	}
	pairServices(earlier.services, services, func(old, now int) {
		switch {
		case now < 0:
		case old >= 0 && services[now].Equal(&earlier.services[old]):
			state.own[now] = earlier.own[old]
		default:
			state.own[now] = new(sync.Map)
		}
	})
	return state
}

// currentState returns the state, or nil if another package has set the services.
func (s *Snapshot) currentState() *serviceState {
	if s.state == nil || !SameSlice(s.Services, s.state.services) {
		return nil
	}
	return s.state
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
	state := s.currentState()
	if state == nil {
		return d.compute(s)
	}
	value, ok := state.derived.Load(d)
	if !ok {
		value, _ = state.derived.LoadOrStore(d, sync.OnceValue(func() T { return d.compute(s) }))
	}
	return value.(func() T)()
}

// PerService is a value that follows from one service alone. It is computed when it is first used, and kept until that
// service changes. Declare it as a variable of a package.
type PerService[T any] struct{ compute func(*Service) T }

// NewPerService returns a value of each service. The result of compute must not point into the Service itself, or it
// keeps all services of an old snapshot in memory.
func NewPerService[T any](compute func(*Service) T) *PerService[T] { return &PerService[T]{compute} }

// Of returns the value for a service. It is computed each time if the snapshot has no such service. It must not be changed.
func (p *PerService[T]) Of(s *Snapshot, service *Service) T {
	if s.state == nil {
		return p.compute(service)
	}
	i, found := indexOfService(s.state.services, service.App)
	if !found || !service.Equal(&s.state.services[i]) {
		return p.compute(service)
	}
	value, ok := s.state.own[i].Load(p)
	if !ok {
		value, _ = s.state.own[i].LoadOrStore(p, p.compute(service))
	}
	return value.(T)
}
