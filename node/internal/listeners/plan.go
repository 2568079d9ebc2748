package listeners

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/internal/netx"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// Limits for what rows can cost a POP: each address needs a few descriptors and one
// worker for each core.
const (
	maxListeners = 256
	maxNames     = 4096 // of TLS clients, at one address
)

// plannedListener is one address with the services that listen there.
type plannedListener struct {
	addr     string
	http     bool // the address for plain HTTP, which has no services
	services []mesh.Service
	names    map[string]string // server names of TLS clients, with the app that has them
}

// planListeners assigns addresses to services. Services with TLS can share an address,
// others cannot. If two services want the same address, or the same name at an address,
// the first one by app gets it. The others get a fault.
func planListeners(services []mesh.Service, reserved map[string]string) (plan []plannedListener, faults faultList) {
	planner := listenerPlanner{reserved: reserved, byAddr: map[string]*plannedListener{}, ports: map[string][]*plannedListener{}}
	for _, service := range services {
		for _, addr := range service.Listen {
			if p, problem := planner.listenerFor(addr, service); problem != "" {
				faults.add(service.App, addr, problem)
			} else if problem, isPartial := p.add(service); problem != "" {
				faults.addFault(namesFault(service.App, addr, problem, isPartial))
			}
		}
	}
	for _, p := range planner.plan {
		plan = append(plan, *p)
	}
	return plan, faults
}

// PlanFaults returns the faults in the addresses and names of services. reserved are the POP's other
// listen addresses, with their purpose.
func PlanFaults(services []mesh.Service, reserved map[string]string) []mesh.Fault {
	_, faults := planListeners(services, reserved)
	return faults.list()
}

// NewFaults returns the faults that services have after a change, and did not have before. If two want the same
// address or name, the fault is that of the one that has changed its own. before is sorted by app.
func NewFaults(before, after []mesh.Service, reserved map[string]string) []mesh.Fault {
	var kept, changed, earlier []mesh.Service
	for _, s := range after {
		i, existed := slices.BinarySearchFunc(before, s, compareApps)
		if existed && listensAlike(&before[i], &s) {
			kept = append(kept, s)
			continue
		}
		if changed = append(changed, s); existed {
			earlier = append(earlier, before[i])
		}
	}
	if changed == nil {
		return nil
	}
	known := PlanFaults(slices.Concat(kept, earlier), reserved)
	return slices.DeleteFunc(PlanFaults(slices.Concat(kept, changed), reserved), func(f mesh.Fault) bool { return slices.Contains(known, f) })
}

// listensAlike reports whether two services want the same addresses and names.
func listensAlike(a, b *mesh.Service) bool {
	return a.Mode == b.Mode && slices.Equal(a.Listen, b.Listen) && slices.Equal(a.SNI, b.SNI)
}

func compareApps(a, b mesh.Service) int { return strings.Compare(a.App, b.App) }

// Conflict returns the first of the NewFaults that adding or changing a service would cause, or nil.
func Conflict(services []mesh.Service, changed mesh.Service, reserved map[string]string) *mesh.Fault {
	if i, exists := slices.BinarySearchFunc(services, changed, compareApps); exists && listensAlike(&services[i], &changed) {
		return nil
	}
	others := slices.DeleteFunc(slices.Clone(services), func(s mesh.Service) bool { return s.App == changed.App })
	if faults := NewFaults(services, append(others, changed), reserved); len(faults) > 0 {
		return &faults[0]
	}
	return nil
}

// listenerPlanner assigns addresses to services in the order of place calls.
type listenerPlanner struct {
	reserved map[string]string // this POP's own listen addresses, with their purpose
	plan     []*plannedListener
	byAddr   map[string]*plannedListener
	ports    map[string][]*plannedListener
}

// listenerFor returns the listener for a service at an address, or the problem that prevents it.
func (s *listenerPlanner) listenerFor(addr string, service mesh.Service) (p *plannedListener, problem string) {
	for _, own := range slices.Sorted(maps.Keys(s.reserved)) { // sorted, so that the message is always the same
		if netx.AddrsOverlap(own, addr) {
			return nil, "the address is used by this POP's " + s.reserved[own]
		}
	}
	if p := s.byAddr[addr]; p != nil {
		if first := p.services[0]; !service.Mode.TLS() || !first.Mode.TLS() {
			return nil, fmt.Sprintf("the address is used by app %s, and only services with TLS can share an address", first.App)
		}
		return p, ""
	}
	port := netx.Port(addr)
	for _, other := range s.ports[port] {
		if netx.AddrsOverlap(other.addr, addr) {
			return nil, fmt.Sprintf("app %s listens at %s, which overlaps with this address", other.services[0].App, other.addr)
		}
	}
	if len(s.plan) >= maxListeners {
		return nil, fmt.Sprintf("this POP has reached its limit of %d listen addresses", maxListeners)
	}
	p = &plannedListener{addr: addr, names: map[string]string{}}
	s.byAddr[addr], s.plan, s.ports[port] = p, append(s.plan, p), append(s.ports[port], p)
	return p, ""
}

// add adds a service to the listener. It returns a problem if clients cannot reach the
// service by all of its names, and whether some names still work.
func (p *plannedListener) add(service mesh.Service) (problem string, isPartial bool) {
	p.services = append(p.services, service)
	var unavailable []string
	for _, name := range service.SNI {
		if _, taken := p.names[name]; taken || len(p.names) >= maxNames {
			unavailable = append(unavailable, name)
			continue
		}
		p.names[name] = service.App
	}
	if len(unavailable) == 0 {
		return "", false
	}
	reason := "the listener has reached its limit of host names"
	if app, ok := p.names[unavailable[0]]; ok {
		reason = "app " + app + " uses that name at the same address"
	}
	return fmt.Sprintf("clients cannot reach the service by the name %s: %s", human.List(unavailable, 1), reason), len(unavailable) < len(service.SNI)
}
