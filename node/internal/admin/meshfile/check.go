package meshfile

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/admin/services"
	"github.com/edgeproxy/edgeproxy/node/internal/dns"
	"github.com/edgeproxy/edgeproxy/node/internal/listeners"
	"github.com/edgeproxy/edgeproxy/node/internal/tables"
)

// A file is refused for the same reasons as the single commands. The checks look at the state after all its
// changes, so that two services can swap their addresses.

// checkServices checks the changes of a plan that has only services so far, and applies them to byApp.
func (f *File) checkServices(p *Plan, byApp map[string]mesh.Service, backends []*entry, cfg Config) {
	hasBackends := func(app string) bool {
		isOfApp := func(e *entry) bool { return e.values["app"] == app }
		return slices.ContainsFunc(f.entries[backendSection], isOfApp) || slices.ContainsFunc(backends, isOfApp)
	}
	for _, c := range p.changes {
		if c.wanted == nil {
			delete(byApp, c.old.name)
			continue
		}
		service, err := parseService(c.wanted)
		patch := servicePatch(c.wanted.values)
		checked := service
		checked.Routed = service.Routed || c.wanted.isTarget || f.lostRoutes // a target needs no http for the options of HTTP
		err = services.Check(&checked, patch, err)
		old := byApp[c.old.name]
		f.addError(c.section, c.wanted, cmp.Or(err, services.CheckRoutes(&old, &service, cfg.Force), cfg.Force.Lift(services.CheckNames(&old, &service))))
		f.addError(c.section, c.wanted, services.CheckExceptions(&old, &service, cfg.Force))
		old.App = c.old.name
		f.addError(c.section, c.wanted, services.CheckDomainRoutes(&old, &service, cfg.Force))
		f.addError(c.section, c.wanted, services.CheckMistaken(&old, patch, hasBackends, cfg.Force))
		byApp[c.old.name] = service
	}
}

// checkListeners adds a mistake for each address or name that a service would not get. It has the line of that
// service, or else of one that listens at the address.
func (f *File) checkListeners(before, after []mesh.Service, reserved map[string]string) {
	for _, fault := range listeners.NewFaults(before, after, reserved) {
		var at position
		for _, e := range f.entries[serviceSection] {
			if listen, _ := e.values["listen"].(string); e.name == fault.App || at.line == 0 && strings.Contains(listen, fault.Listen) {
				at = e.position
			}
		}
		f.addMistakeAt(at, "services: app %s would not be served at %s: %s; choose another address or name", fault.App, fault.Listen, fault.Error)
	}
}

// checkChanges checks the added and changed entries against the other POPs, and against loops.
func (f *File) checkChanges(p *Plan, after []mesh.Service, cfg Config) {
	unchanged, changed := *cfg.Snapshot, p.changedIDs(backendSection)
	unchanged.Backends = unchanged.Backends.Except(changed)
	for _, c := range p.changes {
		if c.wanted == nil {
			continue
		}
		f.addError(c.section, c.wanted, c.checkKnown(cfg))
		switch c.section {
		case backendSection:
			f.addError(c.section, c.wanted, c.checkBackend(after, cfg))
		case serviceSection:
			service, _ := parseService(c.wanted) // checkServices has reported the error
			if why := cfg.LoopGuard.ListenRefusal(&unchanged, service.App, service.Listen); why != "" {
				f.addError(c.section, c.wanted, errors.New(why))
			}
		}
	}
}

func (p *Plan) changedIDs(s *section) map[string]bool {
	ids := map[string]bool{}
	for _, c := range p.changes {
		if c.section == s {
			ids[c.old.id] = true
		}
	}
	return ids
}

// checkBackend returns an error if "backend add" would refuse the backend. It resolves no host name.
func (c change) checkBackend(all []mesh.Service, cfg Config) error {
	v := c.wanted.values
	if v["ip"] == nil {
		return &mesh.FieldError{Field: "addr", Message: "is missing; give host:port, such as 10.50.1.1:8080"}
	}
	if err := tables.CheckNewBackendID(c.old.id); err != nil && !c.old.exists {
		return err
	}
	b, err := tables.ParseBackend(c.old.id, c.section.row(c.old.id, v), nil, nil)
	if err != nil {
		return err
	}
	b.At, b.Spread = v.text("pop"), v["spread"] == on
	isDialedHere := b.At == "" || mesh.Reaches(b.At, cfg.Snapshot.Self.Node, cfg.Snapshot.Self.Region)
	if b.Addr.IsValid() && isDialedHere {
		if why := cfg.LoopGuard.OperatorRefusal(all, b.Addr); why != "" {
			return &mesh.FieldError{Field: "ip", Message: why}
		}
	}
	if moves := v["ip"] != c.old.values["ip"] || v["pop"] != c.old.values["pop"]; moves && cfg.Files != nil {
		err = cfg.Force.Lift(cfg.Files.CheckSocket(&b))
	}
	service, _ := (&mesh.Snapshot{Services: all}).BackendService(b.App)
	return cmp.Or(b.CheckAddress(), err, tables.CheckTLS(b, v, service), c.checkPHP(b, all, cfg))
}

// checkKnown returns an error if the change sets an option that a POP does not know.
func (c change) checkKnown(cfg Config) error {
	changed := map[string]any{}
	for _, s := range c.keys {
		changed[s.Key()] = c.wanted.values[s.Key()]
	}
	return tables.OptionChange{Values: changed, Force: cfg.Force, Older: cfg.Older}.CheckKnown(c.section.table)
}

// checkRecords adds a mistake for each new DNS record that cannot stand beside another one, such as a CNAME.
func (f *File) checkRecords(p *Plan, current []*entry) {
	byName, changed := map[string][]mesh.DNSRecord{}, p.changedIDs(recordSection)
	for _, e := range current {
		if r := recordOf(e); !changed[e.id] {
			byName[r.Name] = append(byName[r.Name], r)
		}
	}
	for _, c := range p.changes {
		if c.section != recordSection || c.wanted == nil {
			continue
		}
		r := recordOf(c.wanted)
		if i := slices.IndexFunc(byName[r.Name], func(other mesh.DNSRecord) bool { return dns.Conflict(r, other) }); i >= 0 {
			other := byName[r.Name][i]
			f.addMistakeAt(c.wanted.position, "%s: conflicts with the record %s %.60s; remove that record, and apply with --prune", c.section.label(c.wanted), other.Type, other.Value)
		}
		byName[r.Name] = append(byName[r.Name], r)
	}
}

// recordOf returns the valid columns of a DNS record.
func recordOf(e *entry) mesh.DNSRecord {
	r, _ := mesh.ParseDNSRecord(recordSection.row("-", e.values))
	return r
}

func sortedByApp(byApp map[string]mesh.Service) []mesh.Service {
	return slices.SortedFunc(maps.Values(byApp), func(a, b mesh.Service) int { return strings.Compare(a.App, b.App) })
}
