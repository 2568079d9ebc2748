package main

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
)

// differenceLines returns the values of an entry. A changed value has a line of its own, and those of a new entry share lines.
func differenceLines(d api.Difference) (lines []string) {
	var routeLines []string
	for _, v := range shortValues(d) {
		word, last := v.Key+": "+describeSetting(v.New), len(lines)-1
		switch {
		case v.Key == "routes":
			routeLines = describeRouteChange(v)
		case d.Action == api.ActionChange:
			lines = append(lines, "  "+v.Key+": "+describeSetting(v.Old)+" → "+describeSetting(v.New))
		case last >= 0 && len(lines[last]+", "+word) <= textWidth:
			lines[last] += ", " + word
		default:
			lines = append(lines, "  "+word)
		}
	}
	return append(lines, routeLines...)
}

func describeRouteChange(v api.ChangedValue) []string {
	before, errBefore := routesIn(v.Old)
	after, errAfter := routesIn(v.New)
	if err := cmp.Or(errBefore, errAfter); err != nil { // a later version may know more settings
		return []string{"  routes: changed, but this program cannot show how: " + err.Error()}
	}
	return append([]string{"  routes:"}, indent("    ", httproute.Differences(before, after))...)
}

// shortForms are the keys that stand for several values of a service.
var shortForms = []struct {
	key    string
	values map[string]string
}{
	{"website", map[string]string{"http": "1.1", "buffer": "true", "compress": "true", "early_data": "true", "reuse": "safe", "answer_timeout": "120s"}},
	{"stateless", map[string]string{"affinity_ttl": "0s", "retry": "true"}},
}

// impliedValues need no mention in a new backend.
var impliedValues = map[string]string{"disabled": "false", "deleted": "false", "draining": "false", "weight": "1"}

// shortValues returns the values of a difference with the keys of "export --short".
func shortValues(d api.Difference) (all []api.ChangedValue) {
	if d.Section != "services" && d.Section != "backends" {
		return d.Values
	}
	for _, v := range d.Values {
		if !isUnusedAddress(d, v.Key) {
			all = append(all, withFlagKey(d.Section, v))
		}
	}
	if d.Action != api.ActionAdd {
		return all
	}
	for _, form := range slices.Backward(shortForms) {
		if rest := withoutValues(all, form.values); len(all)-len(rest) == len(form.values) {
			all = slices.Insert(rest, 0, api.ChangedValue{Key: form.key, New: true})
		}
	}
	return withAddr(withoutValues(all, impliedValues))
}

func withoutValues(all []api.ChangedValue, values map[string]string) []api.ChangedValue {
	return slices.DeleteFunc(slices.Clone(all), func(v api.ChangedValue) bool {
		value, ok := values[v.Key]
		return ok && value == describeSetting(v.New)
	})
}

// withFlagKey returns a value under the name of its flag, and with its unit.
func withFlagKey(section string, v api.ChangedValue) api.ChangedValue {
	if v.Key == "healthy" {
		return api.ChangedValue{Key: "disabled", Old: v.Old == false, New: v.New == false}
	}
	for _, c := range mesh.Tables.Settings(section) {
		if c.Key() != v.Key || c.Flag == "" {
			continue
		}
		for _, value := range []*any{&v.Old, &v.New} {
			if *value != nil && c.Field.Unit != "" {
				*value = describeSetting(*value) + c.Field.Unit
			}
		}
		v.Key = strings.ReplaceAll(strings.TrimPrefix(flagOf(v.Key), "--"), "-", "_")
		break
	}
	return v
}

// withAddr makes one value of ip and the port that follows it.
func withAddr(all []api.ChangedValue) []api.ChangedValue {
	i := slices.IndexFunc(all, func(v api.ChangedValue) bool { return v.Key == "ip" })
	if i < 0 {
		return all
	}
	if all[i].Key = "addr"; i+1 == len(all) || all[i+1].Key != "port" {
		return all
	}
	ip := fmt.Sprint(all[i].New)
	host := strings.TrimPrefix(ip, mesh.TLSPrefix)
	all[i].New = strings.TrimSuffix(ip, host) + net.JoinHostPort(strings.Trim(host, "[]"), describeSetting(all[i+1].New))
	return slices.Delete(all, i+1, i+2)
}
