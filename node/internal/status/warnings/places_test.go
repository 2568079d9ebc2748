package warnings

import (
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/poptags"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// popAt returns a POP that has the position of a city's region, or none if city is empty.
func popAt(name string, region, city geo.Region) poplist.POP {
	if at, ok := geo.RegionPosition(city); ok {
		return poplist.POP{Name: name, Region: region, Position: at.Vector(), Tags: map[string]string{poptags.Position: at.String()}}
	}
	return poplist.POP{Name: name, Region: region, Position: region.Locate(nil)}
}

func TestFarApart(t *testing.T) {
	now := time.Now()
	path := func(rtt float64, age time.Duration, via string) poplist.Path {
		return poplist.Path{RTT: &rtt, Since: now.Add(-age), Via: via}
	}
	snap := &mesh.Snapshot{Backends: mesh.NewBackends([]mesh.Backend{{ID: "at west", Region: "us", At: "west"}, {ID: "elsewhere", Region: "eu"}, {ID: "shared", Region: "us"}}...)}
	east, west := popAt("east", "us", ""), popAt("west", "us", "")
	for _, c := range []struct {
		name string
		pops []poplist.POP // this POP first
		path poplist.Path  // to west
		want []string
	}{
		{"measured", []poplist.POP{east, west}, path(68, time.Minute, ""), []string{"east and west are both in region us, but 68 ms apart",
			"backend set 'at west' --region us-west\n", "or us-west, for shared\n", "region: us-east/", "# on west"}},
		{"by positions, from a third POP", []poplist.POP{popAt("fra", "eu", ""), popAt("east", "us", "us-iad"), popAt("west", "us", "us-sjc")},
			path(140, time.Minute, ""), []string{"km apart", "regions us-iad and us-sjc"}},
		{"names that begin with the region", []poplist.POP{popAt("us-1.a", "us", ""), west}, path(68, time.Minute, ""), []string{"regions us-1-a and us-west"}},
		{"near", []poplist.POP{east, west}, path(25, time.Minute, ""), nil},
		{"first ping", []poplist.POP{east, west}, path(68, time.Second, ""), nil},
		{"detour", []poplist.POP{east, west}, path(68, time.Minute, "fra"), nil},
		{"one position is only that of the region", []poplist.POP{east, popAt("west", "us", "us-sjc")}, path(1, time.Minute, ""), nil},
		{"parted", []poplist.POP{east, popAt("west", "us-sjc", "us-sjc")}, path(68, time.Minute, ""), nil},
	} {
		got := FarApart(&poplist.List{Self: c.pops[0], Alive: c.pops[1:]}, map[string]poplist.Path{"west": c.path}, snap, now)
		if len(got) != min(len(c.want), 1) {
			t.Fatalf("%s: %v", c.name, got)
		}
		for _, want := range c.want {
			if text := got[0].Text + "\n" + got[0].Command; !strings.Contains(text, want) || strings.Contains(text, "elsewhere") {
				t.Errorf("%s: want %q in\n%s", c.name, want, text)
			}
		}
	}
}

func TestCityFileHelpsOnlyWithinACountry(t *testing.T) {
	for cities, want := range map[[2]geo.Region]int{{"us-iad", "us-sjc"}: 1, {"us-iad", "us-ord"}: 0, {"ap-syd", "ap-sin"}: 0, {"ap-syd", "ap-per"}: 1, {"mars", "mars"}: 0} {
		list := &poplist.List{Self: popAt("a", cities[0], cities[0]), Alive: []poplist.POP{popAt("b", cities[1], cities[1])}}
		if got := CityFileHint(list); min(len(got), 1) != want {
			t.Errorf("%v: %v", cities, got)
		}
	}
}
