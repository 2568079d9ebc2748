package meshfile

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/backendrows"
	"github.com/edgeproxy/edgeproxy/node/internal/listeners"
	"github.com/edgeproxy/edgeproxy/node/internal/options"
	"github.com/edgeproxy/edgeproxy/node/internal/services"
)

// Config has what a file is checked against, beside the rows.
type Config struct {
	Prune    bool // remove the entries that the sections of the file lack
	Force    bool // set options although a POP does not know them
	Self     string
	Lacking  options.Lacking
	Reserved map[string]string                                    // addresses that services cannot have, with their purpose
	Refusal  func(all []mesh.Service, addr netip.AddrPort) string // returns why no backend may have an address, or ""
}

// Plan is the difference between a file and the database.
type Plan struct {
	changes  []change
	Unlisted int // entries that only Config.Prune would remove
}

// change is the difference in one entry.
type change struct {
	section *section
	old     *entry // never nil; it does not exist if the entry is new
	wanted  *entry // nil if the entry is removed
	keys    []*setting
}

// operatorKeys are set by "backend drain" and "backend disable". They stay as they are if an entry lacks them, so that
// a file that is applied during a deploy does not send clients to a stopped server.
var operatorKeys = []string{"healthy", "draining"}

// Plan compares the file with the database. It returns a *mesh.FieldError with all mistakes of the file.
func (f *File) Plan(db Rows, cfg Config) (*Plan, error) {
	current, err := read(db)
	if err != nil {
		return nil, err
	}
	p := &Plan{}
	byApp := servicesOf(current[serviceSection])
	before := sortedByApp(byApp)
	for _, s := range sections { // services first: the defaults of backends depend on them
		if _, inFile := f.entries[s]; inFile {
			p.compare(f, s, current[s], byApp, cfg.Prune)
		}
		if s == serviceSection {
			f.checkServices(p, byApp, cfg)
		}
	}
	after := sortedByApp(byApp)
	f.checkListeners(before, after, cfg.Reserved)
	for _, c := range p.changes {
		if c.wanted != nil && c.section == backendSection {
			f.addError(c.section, c.wanted, c.checkBackend(after, cfg))
		}
		if c.wanted != nil {
			f.addError(c.section, c.wanted, c.checkKnown(cfg))
		}
	}
	return p, f.err()
}

// compare adds the changes of one section.
func (p *Plan) compare(f *File, s *section, current []*entry, byApp map[string]mesh.Service, prune bool) {
	byName, listed := map[string]*entry{}, map[string]*entry{}
	for _, e := range current {
		byName[e.name] = e
	}
	for _, wanted := range f.entries[s] {
		old := byName[wanted.name]
		if old == nil {
			old = &entry{name: wanted.name, id: s.newID(wanted), values: s.unset()}
		}
		switch first := listed[wanted.name]; {
		case first != nil:
			f.addMistake(wanted.line, "%s: stands twice, first in line %d; remove one", s.label(wanted), first.line)
		case old.exists && old.registered:
			f.addMistake(wanted.line, "%s: an agent has registered a backend of this name; choose another name", s.label(wanted))
		default:
			listed[wanted.name] = wanted
			s.fill(wanted, old, byApp)
			p.add(change{section: s, old: old, wanted: wanted})
		}
	}
	for _, old := range current {
		switch {
		case !old.exists || old.registered || listed[old.name] != nil && byName[old.name] == old:
		case prune:
			p.changes = append(p.changes, change{section: s, old: old})
		default:
			p.Unlisted++
		}
	}
}

// fill gives an entry of the file the keys that it lacks.
func (s *section) fill(wanted, old *entry, byApp map[string]mesh.Service) {
	for key, value := range s.defaults(wanted.values, byApp) {
		if _, given := wanted.values[key]; given {
			continue
		}
		if old.exists && old.values["deleted"] == int64(0) && slices.Contains(operatorKeys, key) {
			value = old.values[key]
		}
		wanted.values[key] = value
	}
}

// add adds a change if its entry is new or has other values.
func (p *Plan) add(c change) {
	for i := range c.section.settings {
		if s := &c.section.settings[i]; c.old.values[s.Key()] != c.wanted.values[s.Key()] {
			c.keys = append(c.keys, s)
		}
	}
	if len(c.keys) > 0 || !c.old.exists {
		p.changes = append(p.changes, c)
	}
}

// checkServices checks the changed services, and applies the changes to byApp.
func (f *File) checkServices(p *Plan, byApp map[string]mesh.Service, cfg Config) {
	for _, c := range p.changes {
		if c.wanted == nil {
			delete(byApp, c.old.name)
			continue
		}
		service, err := parseService(c.wanted)
		patch := servicePatch(c.wanted.values)
		patch.Force = cfg.Force
		f.addError(c.section, c.wanted, services.Services{Lacking: cfg.Lacking}.Check(&service, patch, err))
		byApp[c.old.name] = service
	}
}

// checkListeners adds a mistake for each address or name that a service would not get. It stands at the services of
// the file that listen at that address.
func (f *File) checkListeners(before, after []mesh.Service, reserved map[string]string) {
	known := listeners.PlanFaults(before, reserved)
	for _, fault := range listeners.PlanFaults(after, reserved) {
		if slices.Contains(known, fault) {
			continue
		}
		line := 0
		for _, e := range f.entries[serviceSection] {
			if listen, _ := e.values["listen"].(string); e.name == fault.App || line == 0 && strings.Contains(listen, fault.Listen) {
				line = e.line
			}
		}
		f.addMistake(line, "services: app %s would not be served at %s: %s; choose another address or name", fault.App, fault.Listen, fault.Error)
	}
}

// checkBackend returns an error if "backend add" would refuse the backend.
func (c change) checkBackend(all []mesh.Service, cfg Config) error {
	v := c.wanted.values
	if v["ip"] == nil {
		return &mesh.FieldError{Field: "addr", Message: "is missing; give host:port, such as 10.50.1.1:8080"}
	}
	if err := backendrows.CheckNewID(c.old.id); err != nil && !c.old.exists {
		return err
	}
	b, err := backendrows.Parse(c.old.id, c.section.row(c.old.id, v), nil, nil)
	moved := v["ip"] != c.old.values["ip"] || v["port"] != c.old.values["port"]
	if err == nil && moved && (v["pop"] == nil || v["pop"] == cfg.Self) {
		if why := cfg.Refusal(all, b.Addr); why != "" {
			return &mesh.FieldError{Field: "ip", Message: why}
		}
	}
	return err
}

// checkKnown returns an error if the change sets an option that a POP does not know.
func (c change) checkKnown(cfg Config) error {
	changed := map[string]any{}
	for _, s := range c.keys {
		changed[s.Key()] = c.wanted.values[s.Key()]
	}
	return options.Change{Values: changed, Force: cfg.Force, Lacking: cfg.Lacking}.CheckKnown(c.section.table)
}

func sortedByApp(byApp map[string]mesh.Service) []mesh.Service {
	return slices.SortedFunc(maps.Values(byApp), func(a, b mesh.Service) int { return strings.Compare(a.App, b.App) })
}

// Differences returns the changes, in the order of the file. The removals of a section come last.
func (p *Plan) Differences() []api.Difference {
	all := make([]api.Difference, len(p.changes))
	for i, c := range p.changes {
		all[i] = api.Difference{Section: c.section.table.Name, Name: c.old.name, Action: api.ActionChange, Values: []api.ChangedValue{}}
		if c.wanted == nil {
			all[i].Action = api.ActionRemove
		} else if !c.old.exists {
			all[i].Action = api.ActionAdd
		}
		for _, s := range c.keys {
			all[i].Values = append(all[i].Values, api.ChangedValue{Key: s.Key(), Old: s.shown(c.old.values[s.Key()]), New: s.shown(c.wanted.values[s.Key()])})
		}
	}
	return all
}
