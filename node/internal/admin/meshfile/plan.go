package meshfile

import (
	"slices"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/force"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/files"
	"github.com/edgeproxy/edgeproxy/node/internal/loopguard"
	"github.com/edgeproxy/edgeproxy/node/internal/tables"
	"github.com/edgeproxy/edgeproxy/node/internal/tables/defaultapps"
)

// Config has what a file is checked against, beside the rows.
type Config struct {
	Prune     bool // remove the entries that the sections of the file lack
	Force     force.Flag
	Snapshot  *mesh.Snapshot
	Regions   Regions
	Older     tables.Older
	Reserved  map[string]string // addresses that services cannot have, with their purpose
	LoopGuard *loopguard.Guard
	Files     *files.Servers // nil without a daemon
	NoMarks   bool           // write marks only if the file has the section default_apps
	Marks     defaultapps.Keeper
}

// Plan is the difference between a file and the database.
type Plan struct {
	rows     Rows // that it was made from
	changes  []change
	drained  map[string]bool // the backends whose entries have "draining: true"
	Unlisted int             // entries that only Config.Prune would remove

	opened, closed []string                                 // the apps that the section default_apps adds to the default listener, and takes off
	keepMarks      func(defaultapps.Tx, func() error) error // runs the writes, and marks the other apps

	Warnings []string // about values that are probably mistakes, and directories that this POP cannot serve now
	Notes    []string // about how the changed entries were read
}

// change is the difference in one entry.
type change struct {
	section *section
	old     *entry // never nil; it does not exist if the entry is new
	wanted  *entry // nil if the entry is removed
	keys    []*setting
}

// operatorKeys are set by "backend drain", "backend disable" and --maintenance. They stay as they are if an entry lacks
// them, so that a file that is applied during a deploy does not send clients to a stopped server.
var operatorKeys = []string{"healthy", drainingKey, "maintenance", "maintenance_except"}

const drainingKey = "draining"

// Plan compares the file with the database. It returns a *mesh.FieldError with all mistakes of the file.
func (f *File) Plan(db Rows, cfg Config) (*Plan, error) {
	db = &cachedRows{db, map[string][][]any{}}
	current, err := read(db)
	if err != nil {
		return nil, err
	}
	p, byApp := &Plan{rows: db, drained: map[string]bool{}, Warnings: slices.Clone(f.warnings)}, servicesOf(current[serviceSection])
	before := sortedByApp(byApp)
	f.deriveRouted(current[serviceSection], cfg.Prune)
	p.compare(f, serviceSection, current, nil, cfg.Prune)
	f.checkServices(p, byApp, current[backendSection], cfg) // the defaults of backends depend on the changed services
	f.checkTargets(p, byApp)
	after := sortedByApp(byApp)
	if len(before)+len(after) > 0 {
		f.checkApps(p, byName(current[backendSection]), cfg.Force)
	}
	f.deriveBackends(p, current[backendSection], after, cfg)
	for _, s := range sections[1:] {
		p.compare(f, s, current, byApp, cfg.Prune)
	}
	f.checkListeners(before, after, cfg.Reserved)
	f.checkChanges(p, after, cfg)
	f.checkDirectories(p, cfg)
	f.checkRecords(p, current[recordSection])
	p.keepMarks = f.markKeeper(cfg)
	if f.defaultApps != nil && len(f.mistakes) == 0 {
		if err := p.compareDefaultApps(f, cfg); err != nil {
			return nil, err
		}
	}
	return p, f.err()
}

// compare adds the changes of one section, if the file has it.
func (p *Plan) compare(f *File, s *section, current state, byApp map[string]mesh.Service, prune bool) {
	if _, inFile := f.entries[s]; !inFile {
		return
	}
	stored, listed := byName(current[s]), map[string]*entry{}
	for _, wanted := range f.entries[s] {
		old := stored[wanted.name]
		if old == nil {
			old = &entry{name: wanted.name, id: s.newID(wanted), values: s.unset()}
		}
		switch first := listed[wanted.name]; {
		case first != nil:
			f.addMistakeAt(wanted.position, "%s: appears twice, first in %s; remove one of the two", s.label(wanted), first.from(wanted.position))
		case old.exists && old.registered:
			f.addMistakeAt(wanted.position, "%s: an agent has registered a backend of this name; choose another name", s.label(wanted))
		default:
			listed[wanted.name] = wanted
			if s == backendSection && wanted.values[drainingKey] == on {
				p.drained[wanted.name] = true
			}
			s.fill(wanted, old, byApp)
			p.add(change{section: s, old: old, wanted: wanted})
		}
	}
	for _, old := range current[s] {
		switch {
		case !old.exists || old.registered || listed[old.name] != nil && stored[old.name] == old:
		case prune:
			p.changes = append(p.changes, change{section: s, old: old})
		default:
			p.Unlisted++
		}
	}
}

// fill gives an entry of the file the keys that it lacks.
func (s *section) fill(wanted, old *entry, byApp map[string]mesh.Service) {
	defaults := s.defaults(wanted.values, byApp)
	for _, key := range operatorKeys {
		if old.exists && (s != backendSection || old.values["deleted"] == int64(0)) && s.setting(key) != nil {
			defaults[key] = old.values[key]
		}
	}
	// Stored rows from before 0.5 have 0 for a missing limit. It means the same as long as the service has none.
	if s == backendSection && old.values["hard_limit"] == int64(0) && byApp[wanted.values.text("app")].HardLimit == 0 {
		defaults["hard_limit"] = int64(0)
	}
	wanted.values = wanted.values.withDefaults(defaults)
	dropOffSwitches(wanted, old)
}

// add adds a change if its entry is new or has other values.
func (p *Plan) add(c change) {
	for i := range c.section.settings {
		if s := &c.section.settings[i]; c.old.values[s.Key()] != c.wanted.values[s.Key()] {
			c.keys = append(c.keys, s)
		}
	}
	if len(c.keys) > 0 || !c.old.exists {
		p.changes, p.Notes = append(p.changes, c), append(p.Notes, c.wanted.notes...)
	}
}

// Resets returns the services that lose the value of a key only because their entries lack the key.
func (p *Plan) Resets(key string) (apps []string) {
	for _, c := range p.changes {
		if c.section == serviceSection && c.wanted != nil && c.wanted.lines[key] == 0 && c.old.values[key] != c.wanted.values[key] {
			apps = append(apps, c.old.name)
		}
	}
	return apps
}

// Keep leaves the value of a key of a service as it is.
func (p *Plan) Keep(app, key string) {
	i := slices.IndexFunc(p.changes, func(c change) bool { return c.section == serviceSection && c.old.name == app })
	c := &p.changes[i]
	if c.keys = slices.DeleteFunc(c.keys, func(s *setting) bool { return s.Key() == key }); len(c.keys) == 0 && c.old.exists {
		p.changes = slices.Delete(p.changes, i, i+1)
	}
}

// KeepBackends takes back the removal of the backends of some apps.
func (p *Plan) KeepBackends(apps map[string]bool) {
	p.changes = slices.DeleteFunc(p.changes, func(c change) bool {
		app, _ := c.old.values["app"].(string)
		return c.section == backendSection && c.wanted == nil && apps[app]
	})
}

// Drains reports whether the file itself sets a backend to be drained.
func (p *Plan) Drains(id string) bool { return p.drained[id] }

// KeepServing takes back the removal or the drain of some backends.
func (p *Plan) KeepServing(ids []string) {
	var kept []change
	for _, c := range p.changes {
		if c.section == backendSection && slices.Contains(ids, c.old.name) {
			c.keys = slices.DeleteFunc(c.keys, func(s *setting) bool { return s.Key() == drainingKey })
			if len(c.keys) == 0 { // as in a removal
				continue
			}
		}
		kept = append(kept, c)
	}
	p.changes = kept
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
			v := api.ChangedValue{Key: s.Key(), Old: s.shown(c.old.values[s.Key()]), New: s.shown(c.wanted.values[s.Key()])}
			if v.Key == routesKey {
				v.Old, v.New = routesOf(v.Old).Map(), routesOf(v.New).Map()
			}
			all[i].Values = append(all[i].Values, v)
		}
	}
	all = append(all, defaultAppDifferences(p.opened, api.ActionAdd)...)
	return append(all, defaultAppDifferences(p.closed, api.ActionRemove)...)
}
