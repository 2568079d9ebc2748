package mesh_test

import (
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
)

func TestUpdatesGiveTheSnapshotOfAllRows(t *testing.T) {
	for step := range meshtest.RandomSteps(t, 1000) {
		got, want := step.Followed, step.Fresh
		if !reflect.DeepEqual(meshtest.Backends(got.Backends), meshtest.Backends(want.Backends)) || !slices.Equal(got.Problems, want.Problems) ||
			!reflect.DeepEqual(got.Services, want.Services) || !reflect.DeepEqual(got.Positions, want.Positions) {
			t.Fatalf("after updates:\n%+v\n%v\nof all rows:\n%+v\n%v", meshtest.Backends(got.Backends), got.Problems, meshtest.Backends(want.Backends), want.Problems)
		}
	}
}

// describeService returns all that a snapshot has about the service of an app.
func describeService(s *mesh.Snapshot, app string) []any {
	return []any{s.OwnService(app), s.Closed[app], s.ClosedListen[app], s.NamedBy[app], s.Sites[app], s.OffDefault[app]}
}

func TestServicesSinceNamesExactlyTheAppsThatDiffer(t *testing.T) {
	var steps []meshtest.Step
	for step := range meshtest.RandomSteps(t, 1000) {
		steps = append(steps, step)
		earlier := steps[max(0, len(steps)-1-step.Random.IntN(5))]
		var want []string
		for _, app := range slices.Sorted(slices.Values(meshtest.Apps)) {
			got, fresh := describeService(step.Followed, app), describeService(step.Fresh, app)
			if !reflect.DeepEqual(got, fresh) {
				t.Fatalf("after %v, app %s has %+v, and by all rows %+v", step.Writes, app, got, fresh)
			}
			if !reflect.DeepEqual(fresh, describeService(earlier.Fresh, app)) {
				want = append(want, app)
			}
		}
		for _, before := range []*mesh.Snapshot{earlier.Followed, earlier.Fresh} {
			if got := step.Followed.ServicesSince(before); !slices.Equal(got, want) {
				t.Fatalf("got %q, want %q", got, want)
			}
		}
	}
}

func TestIndexesFollowLaterAndEarlierSets(t *testing.T) {
	var sets []mesh.Backends
	byRegion := mesh.NewIndex(func(b *mesh.Backend) string { return string(b.Region) })
	for step := range meshtest.RandomSteps(t, 500) {
		sets = append(sets, step.Followed.Backends)
		set := sets[max(0, len(sets)-1-step.Random.IntN(5))]
		expect := func(what string, got []*mesh.Backend, holds func(*mesh.Backend) bool) {
			if want := slices.DeleteFunc(slices.Collect(set.All()), func(b *mesh.Backend) bool { return !holds(b) }); !slices.Equal(got, want) {
				t.Fatalf("%s: %+v, want %+v", what, got, want)
			}
		}
		ip := netip.MustParseAddr(meshtest.IPs[0])
		expect("limited", slices.Collect(set.Where(mesh.Limited).All()), func(b *mesh.Backend) bool { return b.HardLimit > 0 })
		expect("at an address", slices.Collect(set.AtIP(ip)), func(b *mesh.Backend) bool { return b.Addr.Addr() == ip })
		expect("at a port", slices.Collect(set.AtPort(80)), func(b *mesh.Backend) bool { return b.Addr.Port() == 80 })
		for _, region := range meshtest.Regions {
			if slices.Contains(set.Keys(byRegion), region) != set.HasRegion(geo.Region(region)) {
				t.Fatalf("the keys are %q for %+v", set.Keys(byRegion), meshtest.Backends(set))
			}
		}
		for _, app := range meshtest.Apps {
			expect("of "+app, slices.Collect(set.Where(mesh.Existing).OfApp(app)), func(b *mesh.Backend) bool { return b.App == app && !b.Deleted })
			if hasBackends := len(slices.Collect(set.OfApp(app))) > 0; slices.Contains(slices.Collect(set.Apps()), app) != hasBackends {
				t.Fatalf("app %q has backends: %t, but the apps are %q", app, hasBackends, slices.Collect(set.Apps()))
			}
		}
	}
}

func TestInvalidRowWithALongIDNeedsAllRowsOnlyWhenItChanges(t *testing.T) {
	long := strings.Repeat("x", 100)
	row := func(id string) []any {
		return append([]any{id}, make([]any, len(mesh.Tables.Get("backends").Columns)-1)...)
	}
	before := mesh.NewSnapshot(mesh.POP{}, mesh.Rows{Backends: [][]any{row(long)}, NamedOptions: [][]any{{"services/" + long + "/x", "1"}}}, nil)
	for id, want := range map[string]bool{"other": true, long: false} {
		if _, ok := before.UpdateBackends(mesh.Rows{}, []string{id}, nil); ok != want {
			t.Errorf("the removal of %.10s needs no other rows: %t, want %t", id, ok, want)
		}
	}
}
