package dispatch

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
)

// A router is a service whose app sends requests to another app by the header Fly-Replay. That app agrees by --replay-from.

// ReplayTargets returns the other apps whose --replay-from names a service. The result must not be changed.
func ReplayTargets(snap *mesh.Snapshot, router string) []string {
	return replayTargets.Of(snap)[router]
}

var replayTargets = mesh.NewDerived(func(snap *mesh.Snapshot) map[string][]string {
	byRouter := map[string][]string{}
	for i := range snap.Services {
		if s := &snap.Services[i]; s.ReplayFrom != "" && s.ReplayFrom != s.App {
			byRouter[s.ReplayFrom] = append(byRouter[s.ReplayFrom], s.App)
		}
	}
	return byRouter
})

// Replays returns the ways on which the target of w can send its requests on. A request is replayed only once.
func (w Way) Replays(snap *mesh.Snapshot) (all []Way) {
	targets := ReplayTargets(snap, w.Target.App)
	if w.RouterOptions != nil || targets == nil {
		return nil
	}
	router := w.Options()
	if !router.Replay || router.HTTP == "" || snap.Closed[router.App] != "" {
		return nil
	}
	for _, app := range targets {
		next, block := To(snap, w.Site, app), ReplayBlock(snap, router.App, app)
		next.Route, next.RouterOptions = w.Route, new(router)
		for i := range next.Apps {
			next.Apps[i].Block = cmp.Or(block, next.Apps[i].Block)
		}
		all = append(all, next)
	}
	return all
}

// ReplayBlock returns the setting that keeps the replays of a router from another app, if there is one.
func ReplayBlock(snap *mesh.Snapshot, router, app string) Block {
	switch target := snap.Service(app); {
	case snap.Closed[app] != "":
		block := Block{Cause: fmt.Sprintf("app %s is closed: %s", app, snap.Closed[app])}
		if target.Private && target.ReplayFrom == router { // any other app may need it
			block.Remedy = "the target of a replay does not need --private"
		}
		return block
	case target.ReplayFrom != router && target.Mode == "" && !snap.Backends.HasApp(app):
		return Block{Cause: fmt.Sprintf("there is no app %q", app)}
	case target.ReplayFrom != router:
		return Block{Cause: fmt.Sprintf("app %s lacks --replay-from %s", app, router)}
	case len(target.Routes) > 0:
		return Block{fmt.Sprintf("app %s has routes, which a replay would skip", app), "move them to the site that visitors connect to"}
	}
	return Block{}
}

// FollowsReplays reports whether a service has the option replay, or inherits it from any site.
func FollowsReplays(snap *mesh.Snapshot, app string) bool {
	s := snap.Service(app)
	passesItOn := func(site string) bool { return Options(new(snap.Service(site)), &s).Replay }
	return s.Replay || slices.ContainsFunc(RoutedFrom(snap, app), passesItOn)
}

// ReplayOptions returns the service by which a replayed request goes to its target. It has the timeouts and HTTP options
// of the router, but none that could choose another backend, or keep the response for another client.
func ReplayOptions(router, target *mesh.Service) mesh.Service {
	v := *router
	v.App, v.SendTo, v.Fallback = target.App, target.SendTo, target.Fallback
	v.HTTP = cmp.Or(target.HTTP, router.HTTP)
	v.AccessLog = target.AccessLog || router.AccessLog
	v.Routes, v.Match, v.Retry = nil, nil, false
	v.AffinityCookie, v.AffinityKey = false, ""
	v.Cache, v.EarlyHints = false, false
	return v
}

// neverOnReplays are the keys of the options that ReplayOptions takes from neither service.
var neverOnReplays = []string{"retry", "affinity_cookie", "affinity_key", "cache", "early_hints", "replay"}

// IgnoredOnReplays returns the options that a target sets, but that do not apply to replayed requests.
func IgnoredOnReplays(target *mesh.Service) []schema.Column {
	return slices.DeleteFunc(slices.Clone(routersOptions), func(c schema.Column) bool {
		if c.Key() == "match" {
			return len(target.Match) == 0
		}
		return reflect.ValueOf(c.Field.Show(target)).IsZero()
	})
}

// routersOptions are the options of which a replayed request does not get the target's value.
var routersOptions = slices.DeleteFunc(mesh.Tables.Settings("services"), func(c schema.Column) bool {
	isInherited := slices.ContainsFunc(inherited, func(o schema.Column) bool { return o.Key() == c.Key() })
	isRouters := isInherited || c.Key() == "match" || c.Key() == "affinity_key"
	return !isRouters || c.Key() == "access_log"
})

// NoEffectOnReplays returns the text that follows the flag of such an option in a message.
func NoEffectOnReplays(key, router string) string {
	if slices.Contains(neverOnReplays, key) {
		return "has no effect on replays"
	}
	return "has no effect on replays; set it on " + router
}

// GetsOnlyReplays reports whether a service has --replay-from, and no listener, route or other service leads to it.
func GetsOnlyReplays(snap *mesh.Snapshot, s *mesh.Service) bool {
	return s.ReplayFrom != "" && len(s.Listen) == 0 && snap.NamedBy[s.App] == "" && !routeTargets.Of(snap)[s.App]
}

var routeTargets = mesh.NewDerived(func(snap *mesh.Snapshot) map[string]bool {
	apps := map[string]bool{}
	for i := range snap.Services {
		for _, app := range snap.Services[i].Routes.Targets() {
			apps[app] = true
		}
	}
	return apps
})
