package dispatch

import (
	"slices"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// UserHeaders are the request headers in which sites name a user to an app. The app cannot tell which site a request
// has passed, so every service with HTTP that leads to it removes them. The lists are sorted, and share no name.
type UserHeaders struct {
	// Always are removed from every request.
	Always []string
	// UnlessInner are set only by sites whose logins are all passwords. They pass another service in a request
	// from a front end on the same machine, so that it can name its user to an API.
	UnlessInner []string
}

// Has reports whether one of the lists has the name.
func (u UserHeaders) Has(name string) bool {
	return slices.Contains(u.Always, name) || slices.Contains(u.UnlessInner, name)
}

// UserHeadersOf returns the headers of all sites that lead to one of the apps. For a way, pass the ServingApps of its
// target, because headers are removed before a backend is chosen.
func UserHeadersOf(snap *mesh.Snapshot, apps ...string) UserHeaders {
	var all UserHeaders
	byApp := userHeaders.Of(snap)
	for _, app := range apps {
		all = all.with(byApp[app])
	}
	return all
}

var userHeaders = mesh.NewDerived(func(snap *mesh.Snapshot) map[string]UserHeaders {
	bySite, byApp := map[string]UserHeaders{}, map[string]UserHeaders{}
	for i := range snap.Services {
		s := &snap.Services[i]
		switch names := s.Routes.UserHeaders(); {
		case len(names) == 0:
		case s.Routes.HasOnlyPasswords():
			bySite[s.App] = UserHeaders{UnlessInner: names}
		default:
			bySite[s.App] = UserHeaders{Always: names}
		}
	}
	for app, sites := range snap.Sites {
		for _, site := range sites {
			if headers, ok := bySite[site]; ok {
				byApp[app] = byApp[app].with(headers)
			}
		}
	}
	return byApp
})

// with returns the headers of both. It changes neither.
func (u UserHeaders) with(more UserHeaders) UserHeaders {
	always := union(u.Always, more.Always)
	isAlways := func(name string) bool { return slices.Contains(always, name) }
	return UserHeaders{always, slices.DeleteFunc(union(u.UnlessInner, more.UnlessInner), isAlways)}
}

func union(a, b []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(a, b))))
}
