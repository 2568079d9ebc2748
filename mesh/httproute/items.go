package httproute

import (
	"fmt"
	"slices"
	"strings"
)

// Item is the smallest part of the routes that a command changes: a setting of a route, a user or a header.
type Item struct {
	Pattern Pattern
	Setting string
	Name    string // of the user or header; "" for the value Off, and for other settings
}

// Alternatives returns the other actions of the route if the item is an action.
func (item Item) Alternatives() (all []Item) {
	for _, name := range actions {
		if name != item.Setting && slices.Contains(actions, item.Setting) {
			all = append(all, Item{item.Pattern, name, ""})
		}
	}
	return all
}

// Partner returns the item that each change of this one writes too, or the item itself. A change of a user ends
// "user=off". A login server without its headers would let each user forge them.
func (item Item) Partner() Item {
	switch item.Setting {
	case "user":
		item.Name = ""
	case "forward_auth":
		item.Setting = "copy_headers"
	case "copy_headers":
		item.Setting = "forward_auth"
	}
	return item
}

// Items has the value of each item. Line breaks separate the values of a setting of the kind Many, and of a header.
type Items map[Item]string

// Split returns the items of the valid lines of a text, and reports whether all lines are valid.
func Split(text string) (items Items, ok bool) {
	items, ok = Items{}, true
	for line := range strings.Lines(text) {
		list, err := Parse(strings.Clone(line)) // so that an item does not keep the whole text in memory
		ok = ok && err == nil
		for _, r := range list {
			items.add(r)
		}
	}
	return items, ok
}

func (items Items) add(r Route) {
	for name, values := range r.Settings {
		if settingOf(name).Kind != Named || values[0] == Off {
			items[Item{r.Pattern, name, ""}] = strings.Join(values, "\n")
			continue
		}
		for _, value := range values {
			item := Item{r.Pattern, name, settingOf(name).nameOf(value)}
			items[item] = strings.TrimPrefix(items[item]+"\n"+value, "\n")
		}
	}
}

// Join returns the text of items, which are listed with the oldest first. If they do not fit together, it prefers
// those that restrict, and returns a note for each conflict.
func Join(oldestFirst []Item, items Items) (text string, notes []string) {
	var all []Route
	for _, item := range oldestFirst {
		i := slices.IndexFunc(all, func(r Route) bool { return r.Pattern == item.Pattern })
		if i < 0 {
			i, all = len(all), append(all, Route{item.Pattern, map[string][]string{}})
		}
		if note := all[i].addItem(item, items[item]); note != "" {
			notes = append(notes, fmt.Sprintf("route %s %s", item.Pattern, note))
		}
	}
	for _, r := range all {
		for _, s := range Settings {
			if r.Value(s.Name) != "" && !s.hasMeaning(r) {
				delete(r.Settings, s.Name)
				notes = append(notes, fmt.Sprintf("route %s lost %s, which needs %s", r.Pattern, s.Name, s.needs))
			}
		}
		notes = append(notes, r.preferRewrite()...)
	}
	text, more := fit(slices.DeleteFunc(all, func(r Route) bool { return len(r.Settings) == 0 }))
	return text, append(notes, more...)
}

// addItem adds an item to a route. It returns a note if that item or an older one has to give way.
// Of two actions, one that guards stays, and otherwise the later one wins. A user or header wins over "off".
// Of too many users or headers, the latest are dropped.
func (r Route) addItem(item Item, value string) (note string) {
	s, values := settingOf(item.Setting), r.Settings[item.Setting]
	switch other := r.action(); {
	case other != "" && slices.Contains(actions, s.Name):
		if Guards(other, r.Value(other)) {
			return fmt.Sprintf("has %s, not %s", other, s.Name)
		}
		delete(r.Settings, other)
		note = fmt.Sprintf("has %s, not %s", s.Name, other)
	case len(values) > 0 && value == Off:
		return fmt.Sprintf("keeps %s on", s.Name)
	case r.Value(s.Name) == Off:
		values, note = nil, fmt.Sprintf("keeps %s on", s.Name)
	case s.Kind == Named && len(values)+strings.Count(value, "\n") >= s.limit:
		return fmt.Sprintf("has no room for %s %s", s.Name, item.Name)
	}
	r.Settings[s.Name] = s.sorted(append(values, strings.Split(value, "\n")...))
	return note
}

// fit returns the text of as many routes as can be in one List. Those that guard go first, and then the older ones.
// If a guard would be lost, the text is invalid, so that every POP closes the site.
func fit(oldestFirst []Route) (text string, notes []string) {
	kept, err := NewList(oldestFirst)
	if err == nil {
		return kept.String(), nil
	}
	guarding := slices.DeleteFunc(slices.Clone(oldestFirst), func(r Route) bool { return !r.Has(Limits) })
	rest := slices.DeleteFunc(slices.Clone(oldestFirst), func(r Route) bool { return r.Has(Limits) })
	for _, r := range append(guarding, rest...) {
		switch list, err := NewList(append(slices.Clip(kept), r)); {
		case err == nil:
			kept = list
		case r.Has(Limits) && !NewTable(kept).Match(r.Host, strings.TrimSuffix(r.Path, "/")+"/*").Ambiguous: // or it gets 400
			return storable(List(oldestFirst).String()), nil
		default:
			notes = append(notes, fmt.Sprintf("route %s was dropped (%v)", r.Pattern, err))
		}
	}
	return kept.String(), notes
}

// storable cuts an invalid text so that it fits into a replicated row. Split then rejects its last line.
func storable(text string) string {
	if limit := MaxBytes + 6<<10; len(text) > limit {
		return strings.ToValidUTF8(text[:limit], "") + "\n..."
	}
	return text
}
