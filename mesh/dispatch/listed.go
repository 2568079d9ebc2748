package dispatch

import (
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
)

// FromAPI returns a snapshot for a list of api.Service, so that clients of the API can ask for ways too. It has only
// Services, and the private ones in Closed. That is not enough for AtDefault, RoutedFrom and InMaintenance.
func FromAPI[Service any](list []Service) *mesh.Snapshot {
	snap, columns := &mesh.Snapshot{Closed: map[string]string{}}, mesh.Tables.Settings("services")
	for _, listed := range list {
		s := serviceOf(schema.Given(listed), columns)
		if snap.Services = append(snap.Services, s); s.Private {
			snap.Closed[s.App] = "the app is private"
		}
	}
	slices.SortFunc(snap.Services, func(a, b mesh.Service) int { return strings.Compare(a.App, b.App) })
	return snap
}

// serviceOf reads the values of a service by their JSON keys. It ignores those that only a newer POP can read.
func serviceOf(values map[string]any, columns []schema.Column) (s mesh.Service) {
	s.App, _ = values["app"].(string)
	s.Off, _ = values["off"].([]string)
	for _, c := range columns {
		switch value := values[c.Key()].(type) {
		case nil:
		case httproute.Map:
			var err error
			if s.Routes, err = httproute.FromMap(value); err != nil { // the token may not read their secrets
				s.Routes = httproute.ForPeople(value)
			}
		case []string:
			_ = c.Field.Read(&s, strings.Join(value, ","))
		default:
			_ = c.Field.Read(&s, c.Stored(value, false))
		}
	}
	return s
}
