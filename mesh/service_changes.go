package mesh

import (
	"maps"
	"reflect"
	"slices"
	"unsafe"
)

// Equal reports whether two services have the same settings. It is fast if one is a copy of the other, as the
// unchanged services of successive snapshots are. Either may be nil.
func (s *Service) Equal(other *Service) bool {
	if s == nil || other == nil {
		return s == other
	}
	type memory = [unsafe.Sizeof(*s)]byte // Go has no == for a struct with slices
	isCopy := *(*memory)(unsafe.Pointer(s)) == *(*memory)(unsafe.Pointer(other))
	return isCopy || reflect.DeepEqual(s, other)
}

// ServicesSince returns the apps that differ from an earlier snapshot in Services, Closed, ClosedListen, NamedBy, Sites
// or OffDefault, sorted. earlier must not be nil.
func (s *Snapshot) ServicesSince(earlier *Snapshot) (apps []string) {
	if s.SharesServices(earlier) {
		return nil
	}
	if now, old := s.currentState(), earlier.currentState(); now != nil && old != nil && now.base.Value() == old {
		return slices.Clone(now.changed)
	}
	pairServices(earlier.Services, s.Services, func(old, now int) {
		if now < 0 {
			apps = append(apps, earlier.Services[old].App)
		} else if old < 0 || !s.Services[now].Equal(&earlier.Services[old]) {
			apps = append(apps, s.Services[now].App)
		}
	})
	apps = slices.Concat(apps,
		differingKeys(s.Closed, earlier.Closed, isEqual), differingKeys(s.ClosedListen, earlier.ClosedListen, slices.Equal),
		differingKeys(s.NamedBy, earlier.NamedBy, isEqual), differingKeys(s.Sites, earlier.Sites, slices.Equal),
		differingKeys(s.OffDefault, earlier.OffDefault, isEqual))
	slices.Sort(apps)
	return slices.Compact(apps)
}

// pairServices calls visit with the indexes of each app in two sorted lists. An index is -1 if its list lacks the app.
func pairServices(a, b []Service, visit func(i, j int)) {
	for i, j := 0, 0; i < len(a) || j < len(b); {
		switch {
		case j == len(b) || i < len(a) && a[i].App < b[j].App:
			visit(i, -1)
			i++
		case i == len(a) || a[i].App > b[j].App:
			visit(-1, j)
			j++
		default:
			visit(i, j)
			i, j = i+1, j+1
		}
	}
}

// differingKeys returns the keys that have different values in two maps. A missing key has the zero value.
func differingKeys[V any](a, b map[string]V, equal func(V, V) bool) (keys []string) {
	if maps.EqualFunc(a, b, equal) {
		return nil
	}
	for _, m := range []map[string]V{a, b} {
		for key := range m {
			if !equal(a[key], b[key]) {
				keys = append(keys, key)
			}
		}
	}
	return keys
}

func isEqual[V comparable](a, b V) bool { return a == b }
