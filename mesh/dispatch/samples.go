package dispatch

import (
	"cmp"
	"slices"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
)

// SamplePaths returns a path for each group of requests that the routes of two versions of a service treat alike,
// shorter ones first.
func SamplePaths(old, now *mesh.Service) (all []httproute.Pattern) {
	list, hosts := slices.Concat(old.Routes, now.Routes), []string{}
	for _, r := range list {
		if r.Host != "" && HasHost(now, r.Pattern) {
			hosts = append(hosts, r.Host)
		}
	}
	if len(now.SNI) == 0 || slices.ContainsFunc(now.SNI, func(name string) bool {
		return !slices.ContainsFunc(hosts, func(host string) bool { return httproute.Pattern{Host: host}.HasHost(name) })
	}) {
		hosts = append(hosts, "") // all names without routes of their own
	}
	for _, host := range slices.Compact(slices.Sorted(slices.Values(hosts))) {
		all = append(all, httproute.Pattern{Host: host, Path: "/"})
		for _, r := range list {
			if r.HasHost(host) {
				all = append(all, httproute.Pattern{Host: host, Path: r.Path, Exact: r.Exact, Endings: r.Endings}.EachEnding()...)
			}
		}
	}
	slices.SortFunc(all, func(a, b httproute.Pattern) int {
		return cmp.Or(cmp.Compare(a.Host, b.Host), cmp.Compare(a.Path, b.Path), cmp.Compare(a.Endings, b.Endings), cmp.Compare(len(a.String()), len(b.String())))
	})
	return slices.Compact(all)
}

// HasHost reports whether clients of a service can ask for the host of a route.
func HasHost(s *mesh.Service, p httproute.Pattern) bool {
	return len(s.SNI) == 0 || slices.ContainsFunc(s.SNI, func(name string) bool {
		return name == "*" || p.HasHost(name) || httproute.Pattern{Host: name}.HasHost(p.Host)
	})
}
