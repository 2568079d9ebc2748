package mesh_test

import (
	"fmt"
	"reflect"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
)

func TestDerivedValueIsComputedOnceForEachStateOfTheServices(t *testing.T) {
	describe := func(s *mesh.Snapshot) string {
		text := fmt.Sprint(s.Closed, s.Sites, s.NamedBy)
		for _, service := range s.Services {
			text += fmt.Sprint(service.App, service.Listen, service.SendTo, service.Routes)
		}
		return text
	}
	computed, kept := 0, 0
	derived := mesh.NewDerived(func(s *mesh.Snapshot) string { computed++; return describe(s) })
	var earlier *mesh.Snapshot
	for step := range meshtest.RandomSteps(t, 300) {
		before := computed
		if got, want := derived.Of(step.Followed), describe(step.Fresh); got != want {
			t.Fatalf("got %s, want %s", got, want)
		}
		if step.Followed.SharesServices(earlier) {
			kept++
			if computed != before {
				t.Fatal("it was computed again for the same services")
			}
		}
		earlier = step.Followed
	}
	if kept == 0 {
		t.Error("no step has kept the services")
	}
}

func TestValueOfAServiceIsComputedAgainOnlyWhenThatServiceChanges(t *testing.T) {
	describe := func(s *mesh.Service) string { return fmt.Sprint(s.App, s.Listen, s.HTTP, s.Routes, s.EndConnections) }
	computed := 0
	value := mesh.NewPerService(func(s *mesh.Service) string { computed++; return describe(s) })
	earlier := &mesh.Snapshot{}
	for step := range meshtest.RandomSteps(t, 500) {
		for _, service := range step.Fresh.Services {
			before := computed
			if got, want := value.Of(step.Followed, step.Followed.OwnService(service.App)), describe(&service); got != want {
				t.Fatalf("got %s, want %s", got, want)
			}
			if computed != before && reflect.DeepEqual(earlier.Service(service.App), service) {
				t.Fatalf("the value of %s was computed again after %v", service.App, step.Writes)
			}
			service.Listen = []string{":1"}
			if got, want := value.Of(step.Followed, &service), describe(&service); got != want {
				t.Fatalf("a changed copy got %s, want %s", got, want)
			}
		}
		earlier = step.Fresh
	}
}

func TestSnapshotsShareUnchangedRoutes(t *testing.T) {
	rows := func(second string) mesh.Rows {
		return mesh.Rows{NamedOptions: [][]any{{"services/a/restrict_routes", "/old status=410"}, {"services/b/restrict_routes", second}}}
	}
	before := mesh.NewSnapshot(mesh.POP{}, rows("/x status=404"), nil)
	after := before.WithRows(rows("/y status=404"), nil)
	if &before.Service("a").Routes[0] != &after.Service("a").Routes[0] {
		t.Error("the unchanged routes were parsed again")
	}
	if got := after.Service("b").Routes.String(); got != "/y status=404" {
		t.Errorf("the changed routes are %q", got)
	}
	if broken := after.WithRows(rows("/y status=oops"), nil); broken.Closed["b"] == "" || len(broken.Problems) != 1 {
		t.Errorf("with invalid routes: %+v", broken)
	}
}

func TestCopyWithOtherServicesGetsItsOwnDerivedValue(t *testing.T) {
	count := mesh.NewDerived(func(s *mesh.Snapshot) int { return len(s.Services) })
	snap := mesh.NewSnapshot(mesh.POP{}, mesh.Rows{}, nil)
	copied := *snap
	copied.Services = []mesh.Service{{App: "web"}}
	if a, b := count.Of(snap), count.Of(&copied); a != 0 || b != 1 {
		t.Errorf("got %d and %d", a, b)
	}
}
