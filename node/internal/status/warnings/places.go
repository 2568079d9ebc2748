package warnings

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/poptags"
	"github.com/edgeproxy/edgeproxy/mesh"
)

const (
	farMillis, farKm = 30, 2000         // POPs that are farther apart should not share their backends
	cityFileKm       = 2500             // POPs of one country that are farther apart should not share their clients
	minPathAge       = 11 * time.Second // three pings; a busy machine may answer the first one late
	maxCommands      = 10               // that name a backend
)

// FarApart returns a warning for each region with two POPs that are far apart, with the commands that part them.
func FarApart(list *poplist.List, paths map[string]poplist.Path, snap *mesh.Snapshot, now time.Time) (all []api.Warning) {
	first, warned := map[geo.Region]poplist.POP{list.Self.Region: list.Self}, map[geo.Region]bool{}
	for _, p := range list.Alive {
		other, ok := first[p.Region]
		if !ok {
			first[p.Region] = p
			continue
		}
		gap := ""
		if km := p.Position.Distance(other.Position); hasPosition(p) && hasPosition(other) && km > farKm {
			gap = fmt.Sprintf("%.0f km", km)
		}
		if path := paths[p.Name]; other.Name == list.Self.Name && path.RTT != nil && *path.RTT > farMillis && path.Via == "" && now.Sub(path.Since) > minPathAge {
			gap = fmt.Sprintf("%.0f ms", *path.RTT)
		}
		if gap != "" && !warned[p.Region] {
			all, warned[p.Region] = append(all, partWarning(other, p, gap, snap)), true
		}
	}
	return all
}

func hasPosition(p poplist.POP) bool { return p.Tags[poptags.Position] != "" }

// partWarning returns the warning about two POPs. Its commands move the backends first, because the warning
// ends when a POP has moved.
func partWarning(a, b poplist.POP, gap string, snap *mesh.Snapshot) api.Warning {
	regions := map[string]geo.Region{a.Name: ownRegion(a), b.Name: ownRegion(b)}
	if regions[a.Name] == regions[b.Name] {
		regions[b.Name] += "-2"
	}
	var commands, more []string
	for backend := range mesh.CollapsedBackends(snap.All()) {
		switch region := regions[backend.At]; {
		case backend.Region != a.Region || backend.Deleted:
		case region != "" && len(commands) < maxCommands:
			commands = append(commands, fmt.Sprintf("edgeproxy backend set %s --region %s", shellescape.Quote(backend.ID), region))
		default:
			more = append(more, backend.ID)
		}
	}
	if len(more) > 0 {
		commands = append(commands, fmt.Sprintf("edgeproxy backend set ID --region %s  # or %s, for %s", regions[a.Name], regions[b.Name], Names(more)))
	}
	for _, name := range []string{a.Name, b.Name} {
		commands = append(commands, fmt.Sprintf("sudo sed -i 's/^region:.*/region: %s/' /etc/edgeproxy/edgeproxy.yaml && sudo systemctl restart edgeproxy  # on %s", regions[name], name))
	}
	text := fmt.Sprintf("POPs %s and %s are both in region %s, but %s apart, so clients can be sent to far backends: give them and their backends the regions %s and %s",
		a.Name, b.Name, a.Region, gap, regions[a.Name], regions[b.Name])
	return api.Warning{Subject: string(a.Region), Text: text, Command: strings.Join(commands, "\n")}
}

// ownRegion returns a region for a POP alone, named after its city or else after itself.
func ownRegion(p poplist.POP) geo.Region {
	prefix, name := string(p.Region.Parent())+"-", p.Name
	if hasPosition(p) {
		_, name, _ = strings.Cut(string(nearestCity(p).Region), "-")
	}
	region, _ := geo.ParseRegion(prefix + strings.TrimPrefix(strings.ReplaceAll(name, ".", "-"), prefix))
	return cmp.Or(region, geo.Region(prefix+"1"))
}

func nearestCity(p poplist.POP) geo.City {
	km := func(c geo.City) float64 { return c.Position.Vector().Distance(p.Position) }
	return slices.MinFunc(geo.Cities(), func(a, b geo.City) int { return cmp.Compare(km(a), km(b)) })
}

// CityFileHint returns a hint if this POP and another are far apart in one country, or else "". Call it if the
// country database has no positions. It is no warning, because such a mesh serves every client.
func CityFileHint(list *poplist.List) string {
	self := list.Self
	for _, p := range list.Alive {
		km := p.Position.Distance(self.Position)
		if p.Position.Known() && self.Position.Known() && km > cityFileKm && p.Region.Parent() == self.Region.Parent() && nearestCity(p).Country == nearestCity(self).Country {
			return fmt.Sprintf("DNS needs a GeoIP file with cities to choose between %s and %s: set geoip_path", self.Name, p.Name)
		}
	}
	return ""
}
