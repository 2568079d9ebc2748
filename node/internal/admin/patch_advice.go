package admin

import (
	"fmt"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
)

// This file has the advice about the words of a command, which the rows do not keep. Advice that follows from the rows
// belongs to package effects, so that files and undo get it too.

// statelessConflicts returns a warning if a change with --stateless leaves a service with sticky sessions, or if one with
// --stateless=false leaves it with the --retry of a site.
func statelessConflicts(snap *mesh.Snapshot, app string, set api.ServicePatch) []string {
	if set.Stateless == nil {
		return nil
	}
	s, command := snap.Service(app), "edgeproxy service set "+shellescape.Quote(app)
	hasCookie := s.AffinityCookie
	for _, site := range dispatch.RoutedFrom(snap, app) {
		options := dispatch.Options(new(snap.Service(site)), &s)
		if !*set.Stateless && set.Retry == nil && options.Retry {
			return []string{fmt.Sprintf("service %s still inherits --retry from %s; to turn it off: %s --retry=false", app, site, command)}
		}
		hasCookie = hasCookie || options.AffinityCookie
	}
	if !*set.Stateless || !hasCookie && s.AffinityKey == "" {
		return nil
	}
	if hasCookie {
		command += " --affinity-cookie=false"
	}
	if s.AffinityKey != "" {
		command += " --affinity-key none"
	}
	return []string{fmt.Sprintf("service %s still has sticky sessions, because --stateless removes no affinity cookie or key; "+
		"if the app needs none: %s", app, command)}
}

// statelessInVain returns a note if a change with --stateless has no effect, or could not set --retry.
func statelessInVain(snap *mesh.Snapshot, app string, set api.ServicePatch) []string {
	if set.Stateless == nil || !*set.Stateless {
		return nil
	}
	s, sender := snap.Service(app), snap.NamedBy[app]
	hasOwnClients := len(s.Listen) > 0 || len(dispatch.RoutedFrom(snap, app)) > 0
	switch {
	case sender != "" && sender != app && !hasOwnClients:
		return []string{fmt.Sprintf("--stateless has no effect on the clients that service %s sends to %s; for those: edgeproxy service set %s --stateless",
			sender, app, shellescape.Quote(sender))}
	case set.Retry != nil, s.Retry, dispatch.GetsOnlyReplays(snap, &s): // a replay is never repeated
		return nil
	}
	return []string{fmt.Sprintf("service %s does not read HTTP, so --stateless sets no --retry; give it again if you add --http or a route to the app", app)}
}

// switchesThatStayOn returns a warning for each switch that a patch turns off, but that the app still gets from a site.
func switchesThatStayOn(snap *mesh.Snapshot, app string, set api.ServicePatch) (all []string) {
	given := schema.Given(set)
	for _, site := range dispatch.RoutedFrom(snap, app) {
		way := dispatch.To(snap, new(snap.Service(site)), app)
		for _, s := range way.Settings() {
			if s.Value == true && given[s.Key()] == false && way.Target.HTTP != "" {
				all = append(all, fmt.Sprintf("--%s stays on for the requests from %s: only a target without --http can turn it off", s.Flag, site))
			}
		}
	}
	return all
}

// replicaAdvice returns a warning if a patch enables a row that has the id of another row's replica.
func replicaAdvice(snap *mesh.Snapshot, id string, set api.Patch) []string {
	if set.Healthy == nil || !*set.Healthy {
		return nil
	}
	row, _, _ := mesh.ParseReplicaID(id)
	if b, ok := mesh.SampleBackend(snap, row); !ok || !b.Spread {
		return nil
	}
	return []string{"this row replaces a replica, so it has its own limits and does not follow DNS; " +
		"to put the replica back, run: edgeproxy backend remove " + shellescape.Quote(id)}
}
