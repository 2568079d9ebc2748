package meshfile

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/yamldoc"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/tables"
	"github.com/edgeproxy/edgeproxy/node/internal/tables/defaultapps"
	"go.yaml.in/yaml/v3"
)

// defaultAppsKey is the section that lists the apps of the default listener. Its entries are names, and have no keys.
const defaultAppsKey = "default_apps"

const maxDefaultApps = 10_000

// addDefaultApps reads that section.
func (f *File) addDefaultApps(list *yaml.Node) {
	if f.defaultApps == nil {
		f.defaultApps = map[string]position{}
	}
	if list.Kind != yaml.SequenceNode && !isEmpty(list) {
		f.addMistake(list.Line, "%s: is not a list; write the apps in brackets, as in [web]", defaultAppsKey)
		return
	}
	if len(f.defaultApps)+len(list.Content) > maxDefaultApps {
		f.addMistake(list.Line, "%s: has more than %d apps; give some of them a listener of their own", defaultAppsKey, maxDefaultApps)
		return
	}
	for _, item := range list.Content {
		app, err := yamldoc.Scalar(item)
		if err := cmp.Or(err, defaultapps.CheckName(app)); err != nil {
			f.addMistake(item.Line, "%s: %v", defaultAppsKey, err)
		} else if yamldoc.IsNull(item) {
			f.addMistake(item.Line, `%s: a name is missing; write "" for the backends without an app`, defaultAppsKey)
		} else {
			f.defaultApps[app] = position{f.name, item.Line}
		}
	}
}

// compareDefaultApps adds the apps that the default listener gains or loses by that section. It must see all other changes.
func (p *Plan) compareDefaultApps(f *File, cfg Config) error {
	draft, err := tables.NewDraft(p.rows)
	if err != nil {
		return err
	}
	before, readErr := cfg.Marks.Read(draft)
	writeErr := p.writeEntries(draft, "", time.Now())
	after, err := cfg.Marks.Read(draft)
	if err := cmp.Or(readErr, writeErr, err); err != nil {
		return err
	}
	for _, app := range slices.Sorted(maps.Keys(f.defaultApps)) {
		if why := after.Obstacle(app); why != "" {
			f.addMistakeAt(f.defaultApps[app], "%s: the default listener cannot serve app %s: %s; change that, or take the app off this list",
				defaultAppsKey, mesh.Shorten(app, 64), why)
		} else if !before.Serves(app) {
			p.opened = append(p.opened, app)
		}
	}
	for _, app := range before.Served() {
		switch _, isListed := f.defaultApps[app]; {
		case isListed || after.Obstacle(app) != "":
		case cfg.Prune:
			p.closed = append(p.closed, app)
		default:
			p.Unlisted++
		}
	}
	return nil
}

// markKeeper returns the function that marks the apps which the section does not list.
func (f *File) markKeeper(cfg Config) func(defaultapps.Tx, func() error) error {
	cfg.Marks.HasList = f.defaultApps != nil
	if cfg.NoMarks && !cfg.Marks.HasList {
		return func(_ defaultapps.Tx, change func() error) error { return change() }
	}
	return cfg.Marks.Keep
}

func (p *Plan) writeDefaultApps(tx defaultapps.Tx) (err error) {
	for _, app := range p.opened {
		err = cmp.Or(err, defaultapps.Open(tx, app))
	}
	for _, app := range p.closed {
		err = cmp.Or(err, defaultapps.Close(tx, app))
	}
	return err
}

func defaultAppDifferences(apps []string, action string) (all []api.Difference) {
	for _, app := range apps {
		all = append(all, api.Difference{Section: defaultAppsKey, Name: app, Action: action, Values: []api.ChangedValue{}})
	}
	return all
}

// exportDefaultApps writes the section, unless a new mesh would serve the same apps without it.
func exportDefaultApps(out *bytes.Buffer, db Rows) error {
	state, err := defaultapps.Read(db)
	if err != nil || !state.NeedsList() {
		return err
	}
	list, err := yaml.Marshal(flowList(state.Served()))
	out.WriteString("\n" + defaultAppsKey + ": " + string(list))
	return err
}
