package meshfile

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/internal/human"
	"go.yaml.in/yaml/v3"
)

// ExportShort is like Export, but names the keys as the flags and leaves out what Plan derives.
func ExportShort(db Rows, regions Regions) ([]byte, error) {
	all, _, err := exported(db)
	if err != nil {
		return nil, err
	}
	targets := targetsOf(byName(all[serviceSection]))
	all[serviceSection] = slices.DeleteFunc(all[serviceSection], func(e *entry) bool {
		e.values = withShortForms(e.values)
		if !targets[e.name] || e.values["routed"] == nil || !needsRouted(e.values) {
			return false
		}
		delete(e.values, "routed")
		return len(e.values) == 0 && e.unknown == nil
	})
	all[backendSection] = shortenBackends(all[backendSection], regions)
	return all.text(db, true)
}

// withShortForms returns the fewest keys that mean the same as those given. It uses a short form if that saves a key,
// and needs none to undo a part. So a TTL of 0 alone does not become stateless, which also says that a GET may run twice.
func withShortForms(given values) values {
	wanted := meaning(given)
	given = withoutImplied(given, wanted)
	for _, form := range shortForms {
		trial := given.withDefaults(values{form.Name: on})
		if !maps.Equal(meaning(trial), wanted) {
			continue
		}
		if trial = withoutImplied(trial, wanted); len(trial) < len(given) {
			given = trial
		}
	}
	return given
}

// meaning returns the value of each setting of a service with the given keys.
func meaning(given values) values { return serviceSection.allKeys(serviceSection.filled(given)) }

// withoutImplied returns the given keys without those that follow from the others. wanted is their meaning.
func withoutImplied(given, wanted values) values {
	for _, key := range slices.Sorted(maps.Keys(given)) {
		trial := maps.Clone(given)
		delete(trial, key)
		if maps.Equal(meaning(trial), wanted) {
			given = trial
		}
	}
	return given
}

// shortenBackends removes derived regions and ports, and makes one entry of the backends NAME-POP that differ in nothing else.
func shortenBackends(all []*entry, regions Regions) []*entry {
	taken := byName(all)
	return slices.DeleteFunc(all, func(e *entry) bool {
		if e.values["files"] != nil && hasDirectoryPort(e.values) {
			delete(e.values, "ip")
			delete(e.values, "port")
		}
		pop := e.values.text("pop")
		if regions[pop] == "" || regions[pop] != e.values["region"] {
			return false
		}
		delete(e.values, "region")
		name, hasSuffix := strings.CutSuffix(e.name, "-"+pop)
		shared := maps.Clone(e.values)
		maps.DeleteFunc(shared, func(key string, value any) bool { return key == "pop" || key == "app" && value == name })
		switch first := taken[name]; {
		case !hasSuffix || e.unknown != nil:
		case first == nil:
			taken[name], e.name, e.values, e.pops = e, name, shared, []string{pop}
		case first.name == name && first.pops != nil && maps.Equal(first.values, shared):
			first.pops = append(first.pops, pop)
			return true
		}
		return false
	})
}

// flagKey returns the key that has the name of the setting's flag.
func (c *setting) flagKey() string {
	key := cmp.Or(map[string]string{"sni": "host", "healthy": disabledKey}[c.Name], strings.ReplaceAll(c.Flag, "-", "_"), c.Key())
	return strings.TrimSuffix(strings.TrimSuffix(key, "_ms"), "_secs")
}

// flagValue returns a normal value as it is written under the flagKey.
func (c *setting) flagValue(value any) *yaml.Node {
	switch v := c.shown(value).(type) {
	case bool:
		return scalar(v != (c.flagKey() == disabledKey))
	case int64:
		if c.Field.Unit != "" && v != 0 {
			return scalar(human.DurationFromUnits(v, c.Field.Unit))
		}
	case string:
		switch items := strings.Split(v, ","); {
		case !c.Field.List || len(items) == 1:
		case c.Name == "match":
			list := flowList(items)
			list.Style = 0 // a line for each rule
			return list
		case !strings.Contains(v, " "):
			return flowList(items)
		}
	}
	return scalar(value)
}

func flowList(items []string) *yaml.Node {
	list := &yaml.Node{Kind: yaml.SequenceNode, Style: yaml.FlowStyle}
	for _, item := range items {
		list.Content = append(list.Content, scalar(item))
	}
	return list
}
