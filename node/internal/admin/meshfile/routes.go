package meshfile

import (
	"maps"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/internal/yamldoc"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
	"github.com/edgeproxy/edgeproxy/node/internal/admin/services"
	"go.yaml.in/yaml/v3"
)

// routesKey is the key of a service whose value is a mapping in the file, and lines of text in the database.
const routesKey = "routes"

// setRoutes reads the routes of a service.
func (f *File) setRoutes(e *entry, key, mapping *yaml.Node) {
	where := serviceSection.label(e) + ": " + routesKey
	var all []httproute.Route
	for place, settings := range f.pairs(mapping, where) {
		route, before := serviceSection.label(e)+": route "+mesh.Shorten(place.Value, 64), len(f.mistakes)
		if settings.Kind == yaml.ScalarNode && !isEmpty(settings) {
			f.addMistake(place.Line, `%s: is a single value, but needs settings; write them below the path, such as "to: api"`, route)
			continue
		}
		values := map[string]any{}
		for name, value := range f.pairs(settings, route) {
			setting := withUnderscores(name.Value)
			if values[setting] != nil {
				f.addMistake(name.Line, "%s: %.64s: is already set; remove one of the two", route, name.Value)
			} else if err := httproute.CheckName(setting); err != nil {
				f.addMistake(name.Line, "%s: %.64s: %v", route, name.Value, err)
			}
			values[setting] = f.routeValues(value, route)
		}
		values = httproute.List{}.WithOwnApp(e.name, httproute.Map{place.Value: values})[place.Value]
		if r, err := httproute.New(place.Value, values); err == nil {
			all, e.notes = append(all, r), append(e.notes, r.SlashNotes(place.Value)...)
		} else if len(f.mistakes) == before {
			f.addMistake(place.Line, "%s: %v", serviceSection.label(e), err)
		}
	}
	list, err := httproute.NewList(all)
	if err == nil {
		err = e.set(serviceSection.setting(routesKey), list.String(), key.Line)
	}
	if err != nil {
		f.addMistake(key.Line, "%s: %v", where, err)
	}
}

// routeValues returns the values of a route's setting. A header may be written without quotes, which YAML takes
// for a mapping.
func (f *File) routeValues(n *yaml.Node, where string) (texts []string) {
	items := []*yaml.Node{n}
	if n.Kind == yaml.SequenceNode {
		items = n.Content
	}
	scalar := func(n *yaml.Node) string {
		text, err := yamldoc.Scalar(n)
		if err == nil && strings.IndexAny(text, "“”„‘’") == 0 {
			err = errTypographicQuotes
		}
		if err != nil {
			f.addMistake(n.Line, "%s: the value %v", where, err)
		}
		return text
	}
	for _, item := range items {
		if item.Kind != yaml.MappingNode {
			texts = append(texts, scalar(item))
			continue
		}
		for name, value := range f.pairs(item, where) {
			texts = append(texts, name.Value+": "+scalar(value))
		}
	}
	return texts
}

// routesOf returns the routes in the value of routesKey, or none if it is invalid.
func routesOf(value any) httproute.List {
	text, _ := value.(string)
	list, _ := httproute.Parse(text)
	return list
}

// routesIn returns the valid routes in a value of the setting. It returns nil for all settings but routesKey.
func (c *setting) routesIn(value any) httproute.List {
	if c.Key() != routesKey {
		return nil
	}
	return routesOf(value)
}

// routesNode returns routes as a mapping.
func routesNode(list httproute.List) *yaml.Node {
	all, byPattern := &yaml.Node{Kind: yaml.MappingNode}, list.Map()
	for _, r := range list {
		settings, values := &yaml.Node{Kind: yaml.MappingNode}, byPattern[r.Pattern.String()]
		for _, s := range httproute.Settings {
			value, isSet := values[s.Name]
			if !isSet {
				continue
			}
			n := scalar(value)
			if texts, isList := value.([]string); isList {
				n = &yaml.Node{Kind: yaml.SequenceNode}
				for _, text := range texts {
					n.Content = append(n.Content, scalar(s.ForExport(text)))
				}
			}
			settings.Content = append(settings.Content, scalar(s.Name), n)
		}
		all.Content = append(all.Content, scalar(r.Pattern.String()), settings)
	}
	return all
}

// checkTargets adds a mistake for each target of a route that lacks the option routed, if the plan has changed the
// route's service or the target's. byApp has the services after the plan.
func (f *File) checkTargets(p *Plan, byApp map[string]mesh.Service) {
	changed := p.changedIDs(serviceSection)
	for _, site := range slices.Sorted(maps.Keys(byApp)) {
		for _, app := range services.UnmarkedTargets(new(byApp[site]), func(app string) mesh.Service { return byApp[app] }) {
			if !changed[site] && !changed[app] {
				continue
			}
			var at position
			if i := slices.IndexFunc(f.entries[serviceSection], func(e *entry) bool { return e.name == site }); i >= 0 {
				e := f.entries[serviceSection][i]
				at = position{e.file, e.lines[routesKey]}
			}
			f.addMistakeAt(at, `services %s: a route leads to the app %s, which has no listener: give it one, or remove its key routed`, site, app)
		}
	}
}
