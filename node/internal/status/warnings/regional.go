package warnings

import (
	"fmt"
	"iter"
	"slices"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
)

const noEffect = "%s: --regional-queues has no effect %s, or turn the option off"

// unusedRegionalQueues returns a warning for each service whose option regional_queues cannot work.
func unusedRegionalQueues(v *view) (all []api.Warning) {
	cause := settingAgainstGuests(v)
	if cause == "" {
		return RegionalQueueMistakes(v.snap)
	}
	for i := range v.snap.Services {
		if s := &v.snap.Services[i]; s.RegionalQueues {
			all = append(all, api.Warning{App: s.App, Text: fmt.Sprintf(noEffect, s.App, cause)})
		}
	}
	return all
}

// settingAgainstGuests returns the setting that keeps this POP from sending guests, with the remedy, or "".
func settingAgainstGuests(v *view) string {
	switch {
	case v.StrictLimits:
		return "with strict limits; set strict_limits: off at all POPs"
	case v.Size.Excess() > 0:
		return fmt.Sprintf("with %d POPs, more than fanout_limit (%d); %s", v.Size.POPs, v.Size.FanoutLimit, shrinkRemedy(v))
	case v.ByDistance:
		return "while regions are ordered by distance; set region_order: round-trip"
	}
	return ""
}

// RegionalQueueMistakes returns a warning for each service whose rows keep its option regional_queues from working.
// Apps without any limit count only if the service has no other, because a site passes the option on to all its targets.
func RegionalQueueMistakes(snap *mesh.Snapshot) (all []api.Warning) {
	for i := range snap.Services {
		if s := &snap.Services[i]; s.RegionalQueues {
			if cause := rowAgainstGuests(snap, s); cause != "" {
				all = append(all, api.Warning{App: s.App, Text: fmt.Sprintf(noEffect, s.App, cause)})
			}
		}
	}
	if apps := dispatch.RegionalApps(snap); len(apps) > dispatch.MaxRegionalApps {
		first := apps[dispatch.MaxRegionalApps]
		cause := fmt.Sprintf("for it and for the apps with later names, because %d apps have it and the limit is %d; keep it for the busiest",
			len(apps), dispatch.MaxRegionalApps)
		all = append(all, api.Warning{App: first, Text: fmt.Sprintf(noEffect, first, cause)})
	}
	return all
}

func rowAgainstGuests(snap *mesh.Snapshot, s *mesh.Service) string {
	if s.HTTP == mesh.H2C {
		return "with --http=h2c; use --http=1.1"
	}
	hasLimit := false
	for _, w := range dispatch.All(snap, s) {
		if o := w.Options(); !o.RegionalQueues || o.HTTP == mesh.H2C {
			continue
		}
		for _, app := range w.Apps {
			list := backendsInUse(mesh.CollapsedBackends(snap.OfApp(app.Name)))
			hasLimit = hasLimit || len(list) == 0 && (w.Target.HardLimit > 0 || hasLimitedRow(snap, app.Name))
			if !slices.ContainsFunc(list, func(b *mesh.Backend) bool { return b.HardLimit > 0 }) {
				continue
			}
			hasLimit = true
			if i := slices.IndexFunc(list, refusesGuests); i >= 0 {
				return fmt.Sprintf("in region %s, because the backend %s %s", list[i].Region, list[i].ID, whyNoGuests(list[i]))
			}
		}
	}
	if !hasLimit {
		return "because no backend has a hard limit; set --hard to the number of a backend's workers"
	}
	return ""
}

// hasLimitedRow reports whether an app has a backend with a hard limit, even if that is drained or disabled.
func hasLimitedRow(snap *mesh.Snapshot, app string) bool {
	return mesh.Any(snap.Backends.OfApp(app), func(b *mesh.Backend) bool { return !b.Deleted && b.HardLimit > 0 })
}

func refusesGuests(b *mesh.Backend) bool { return !dispatch.TakesGuests(b) }

func whyNoGuests(b *mesh.Backend) string {
	switch {
	case b.IsDirectory() || b.RunsPHP():
		return "is a directory or runs PHP; put a web server before it"
	case b.Transport.IsTLS():
		return "has TLS; let the POPs of its region reach it by plain HTTP"
	}
	return "has no hard limit; give it --hard"
}

// backendsInUse returns the backends whose rows let them get new clients.
func backendsInUse(all iter.Seq[*mesh.Backend]) []*mesh.Backend {
	return slices.DeleteFunc(slices.Collect(all), func(b *mesh.Backend) bool { return !isInUse(b) || b.Expired })
}

// shrinkRemedy returns the advice for a mesh above fanout_limit. It names the silent POPs if forgetting them would be enough.
func shrinkRemedy(v *view) string {
	const raise = "raise fanout_limit on all POPs"
	silent := slices.Clone(v.pops.Missing)
	for _, p := range v.pops.Peers {
		if !p.Alive {
			silent = append(silent, p.Name)
		}
	}
	if len(silent) < v.Size.Excess() {
		return raise
	}
	slices.Sort(silent)
	return fmt.Sprintf(`POPs that do not answer count too (%s), so run "edgeproxy pop forget" for those that are gone, or %s`, Names(silent), raise)
}
