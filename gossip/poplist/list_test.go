package poplist_test

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"testing"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/geo/steering"
	"github.com/edgeproxy/edgeproxy/gossip/membership"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/poptags"
)

type tags = map[string]string

func member(name, status string, more tags) membership.Member {
	m := membership.Member{Name: name, Self: name == "self", Status: status, Addr: netip.MustParseAddrPort("10.0.0.2:7946"), Tags: tags{poptags.Role: poptags.Edgeproxy}}
	maps.Copy(m.Tags, more)
	return m
}

// only returns the POP that a member with these tags is.
func only(more tags, regions map[geo.Region]geo.Vector) poplist.POP {
	return poplist.New([]membership.Member{member("eu", "alive", more)}, nil, regions).Peers[0]
}

func names(pops []poplist.POP) (all []string) {
	for _, p := range pops {
		all = append(all, p.Name)
	}
	return all
}

func TestNew_GroupsPOPsAndLeavesOutOtherAgents(t *testing.T) {
	l := poplist.New([]membership.Member{
		member("alive", "alive", nil), member("failed", "failed", nil), member("leaving", "leaving", nil), member("left", "left", nil),
		member("self", "alive", nil), member("serf", "alive", tags{poptags.Role: "web"}),
	}, []string{"alive", "left", "unseen"}, nil)
	got := fmt.Sprint(names(l.WithSelf(l.Peers)), names(l.Alive), names(l.Left), l.Missing)
	if want := "[self alive failed leaving] [alive] [left] [unseen]"; got != want {
		t.Errorf("peers, alive, left and missing are %s, want %s", got, want)
	}
	for name, want := range map[string]bool{"self": true, "alive": true, "leaving": false, "failed": false, "serf": false, "": false} {
		if l.IsAlive(name) != want {
			t.Errorf("%q is alive: %t", name, !want)
		}
	}
}

func TestNew_ReadsTags(t *testing.T) {
	p := only(tags{poptags.Sync: "7947", poptags.Ports: "8180,8153", poptags.Listen: ":8080", poptags.State: "of a later version"}, nil)
	if p.SyncAddr != "10.0.0.2:7947" || p.ClientAddr != ":8080" || p.State != steering.Failing || !slices.Equal(p.InternalPorts, []string{"8180", "8153", "7947", "7946"}) {
		t.Errorf("got %+v", p)
	}
	if p := only(tags{poptags.Sync: "70000"}, nil); p.SyncAddr != "" || p.State != steering.Ready {
		t.Errorf("with an invalid port and no state: %+v", p)
	}
}

func TestPosition_IsOwnOrThatOfTheRegion(t *testing.T) {
	north := geo.Position{Lat: 39, Lon: -95}.Vector()
	regions := map[geo.Region]geo.Vector{"north": north, geo.EU: north}
	frankfurt, _ := geo.RegionPosition(geo.EU)
	for _, test := range []struct {
		tags    tags
		regions map[geo.Region]geo.Vector
		want    geo.Vector
	}{
		{tags{poptags.Region: "north"}, regions, north},
		{tags{poptags.Region: "eu"}, regions, north},
		{tags{poptags.Region: "eu"}, nil, frankfurt.Vector()},
		{tags{poptags.Region: "eu", poptags.Position: "50.11,8.68"}, regions, frankfurt.Vector()},
		{tags{poptags.Region: "south"}, regions, geo.Vector{}},
	} {
		if got := only(test.tags, test.regions).Position; got != test.want {
			t.Errorf("%v: %v, want %v", test.tags, got, test.want)
		}
	}
}
