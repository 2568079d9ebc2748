package dispatch

import (
	"slices"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// UserHeaders are the sorted request headers in which sites name a user to an app. The app cannot tell which site a
// request has passed, so every service with HTTP that leads to it removes them.
type UserHeaders []string

// Has reports whether the list has the name.
func (u UserHeaders) Has(name string) bool { return slices.Contains(u, name) }

// UserHeadersOf returns the headers of all sites that lead to one of the apps. For a way, pass the ServingApps of its
// target, because headers are removed before a backend is chosen.
func UserHeadersOf(snap *mesh.Snapshot, apps ...string) UserHeaders {
	var all UserHeaders
	byApp := userHeaders.Of(snap)
	for _, app := range apps {
		all = union(all, byApp[app])
	}
	return all
}

var userHeaders = mesh.NewDerived(func(snap *mesh.Snapshot) map[string]UserHeaders {
	bySite, byApp := map[string]UserHeaders{}, map[string]UserHeaders{}
	for i := range snap.Services {
		s := &snap.Services[i]
		if len(s.Routes) == 0 {
			continue
		}
		if names := ownUserHeaders.Of(snap, s); len(names) > 0 {
			bySite[s.App] = names
		}
	}
	for app, sites := range snap.Sites {
		for _, site := range sites {
			if headers, ok := bySite[site]; ok {
				byApp[app] = union(byApp[app], headers)
			}
		}
	}
	return byApp
})

var ownUserHeaders = mesh.NewPerService(func(s *mesh.Service) UserHeaders { return s.Routes.UserHeaders() })

func union(a, b []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(a, b))))
}
