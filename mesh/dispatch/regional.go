package dispatch

import (
	"maps"
	"slices"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// MaxRegionalApps is the number of RegionalApps for which the option has an effect. Each adds a note to every report.
const MaxRegionalApps = 64

// RegionalApps returns the sorted apps that requests reach by a way with the option regional_queues.
func RegionalApps(snap *mesh.Snapshot) []string {
	if !slices.ContainsFunc(snap.Services, func(s mesh.Service) bool { return s.RegionalQueues }) {
		return nil
	}
	apps := map[string]bool{}
	for i := range snap.Services {
		site := &snap.Services[i]
		if site.HTTP == "" {
			continue
		}
		for _, w := range Needed(snap, site) {
			if o := w.Options(); !o.RegionalQueues || o.HTTP == mesh.H2C {
				continue
			}
			for _, app := range w.Apps {
				apps[app.Name] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(apps))
}

// TakesGuests reports whether a POP can pass the requests of other POPs to a backend, as the option regional_queues needs.
func TakesGuests(b *mesh.Backend) bool {
	return b.HardLimit > 0 && !b.Transport.IsTLS() && !b.IsDirectory() && !b.RunsPHP()
}
