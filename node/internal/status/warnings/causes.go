package warnings

import (
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/node/internal/status/failures"
	"github.com/edgeproxy/edgeproxy/node/internal/status/losses"
)

// A POP that does not answer is the cause of the warnings about its backends, as a parent host is in Nagios.
// Those warnings stay in the list, because a monitor may watch only one app.

// causeWindow is the longest time between the last report of a POP and the start of the failures that its silence explains.
const causeWindow = 15 * time.Second

// silentPOPOf returns the silent POP that a backend is behind, or "". through is Backend.Through.
func (v *view) silentPOPOf(through string) string {
	for _, p := range v.silent {
		isLastOfRegion := through == mesh.ReachOfRegion(p.Region) && len(v.pops.Serving(through)) == 0
		if through == p.Name || isLastOfRegion {
			return p.Name
		}
	}
	return ""
}

// causeOfDown returns a silent POP if the apps have backends that are down, and each of them is behind a silent POP. Otherwise it returns "".
func (v *view) causeOfDown(apps ...string) (pop string) {
	for _, app := range apps {
		for _, through := range v.apps()[app].DownBehind {
			pop = v.silentPOPOf(through)
			if pop == "" {
				return ""
			}
		}
	}
	return pop
}

// causeOfFailure returns the silent POP that explains why the clients of an app fail, or "".
func (v *view) causeOfFailure(f failures.Failure) string {
	if len(v.silent) == 0 {
		return ""
	}
	apps := dispatch.Reached(v.snap, new(v.snap.Service(f.App)))
	if f.App == "" {
		apps = append(apps, v.Listener.Apps(v.snap)...)
	}
	lost := slices.DeleteFunc(slices.Clone(apps), func(app string) bool { return v.apps()[app].Serving > 0 })
	if pop := v.causeOfDown(lost...); pop != "" && v.reachesNoBackend(f) {
		return pop
	}
	for b := range v.snap.OfApp(apps...) {
		if pop := v.silentPOPOf(b.Through); pop != "" && isInUse(b) {
			heard, _ := v.Health.LastHeard(pop)
			if time.Unix(int64(f.Since), 0).Sub(heard).Abs() <= causeWindow {
				return pop
			}
		}
	}
	return ""
}

// reachesNoBackend reports whether the clients of a failure find no backend, cannot connect, or wait for one to come back.
func (v *view) reachesNoBackend(f failures.Failure) bool {
	if !f.IsOfWaits() {
		return f.ReachesNoBackend()
	}
	shares := dispatch.Shares(v.snap, new(v.snap.Service(f.App)))
	for app := range shares {
		if !v.hasOnlyDownBackends(app) {
			return false
		}
	}
	return len(shares) > 0
}

// setCauses names the silent POP in the warnings about single backends behind it, which other POPs may have sent. If a
// silent POP has effects, its own warning gets the same Cause.
func setCauses(all []api.Warning, v *view) {
	if len(v.silent) == 0 {
		return
	}
	hasEffects := map[string]bool{}
	for i := range all {
		w := &all[i]
		b, exists := v.snap.Backend(w.Subject)
		if isAboutBackend := exists && b.App == w.App && w.Subject != w.App; isAboutBackend && isAboutServing(*w) {
			w.Cause = v.silentPOPOf(b.Through)
		}
		if w.Severity == advice {
			w.Cause = ""
		}
		hasEffects[w.Cause] = true
	}
	for i, w := range all {
		if pop := SilentPOP(w); pop != "" && hasEffects[pop] {
			all[i].Cause = pop
		}
	}
}

// misdirectedWays returns the ways without a serving backend if w is the outage about the change that has led clients there.
func (v *view) misdirectedWays(w api.Warning) []dispatch.Way {
	isSource := func(l api.AppWarning) bool { return l.Lost == 0 && l.App == w.App && strings.HasPrefix(w.Text, l.Text) }
	if w.Severity != outage || !slices.ContainsFunc(v.Losses, isSource) {
		return nil
	}
	return losses.UnservedWays(v.snap, new(v.snap.Service(w.App)), v.hasServingBackend)
}

// putMisdirectionsFirst moves the outages that a wrong --to or route has caused before the failures of their clients.
func putMisdirectionsFirst(all []api.Warning, v *view) {
	moved := 0
	for i, w := range all {
		if len(v.misdirectedWays(w)) > 0 {
			copy(all[moved+1:], all[moved:i])
			all[moved] = w
			moved++
		}
	}
}
