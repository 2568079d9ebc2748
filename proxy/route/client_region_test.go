package route

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/mesh"
)

func TestWesternAsiaFollowsTheNearestBackend(t *testing.T) {
	for _, c := range []struct {
		country                 string
		regions                 []geo.Region // the first is that of the POP
		drained, countsAs, want geo.Region
	}{
		{"TR", []geo.Region{"us", "eu", "ap"}, "", "eu", "eu"},
		{"GE", []geo.Region{"ap-sin", "eu-fra"}, "", "eu", "eu-fra"},
		{"IL", []geo.Region{"us", "eu"}, "", "eu", "eu"},
		{"QA", []geo.Region{"eu-fra", "ap-dxb"}, "", "ap", "ap-dxb"},
		{"JO", []geo.Region{"eu-fra", "ap-ist", "ap-sin"}, "", "ap", "ap-ist"},
		{"JO", []geo.Region{"eu-fra", "ap-ist", "ap-sin"}, "ap-ist", "eu", "eu-fra"},
		{"SA", []geo.Region{"gulf", "eu"}, "", "ap", "gulf"},
		{"IN", []geo.Region{"eu", "ap-syd"}, "", "ap", "ap-syd"},
		{"RU", []geo.Region{"ap-ist", "eu"}, "", "eu", "eu"},
	} {
		var backends []mesh.Backend
		positions := map[geo.Region]geo.Vector{}
		for _, region := range c.regions {
			backends = append(backends, backend(string(region), region, func(b *mesh.Backend) { b.Draining = region == c.drained }))
			positions[region] = region.Locate(nil)
		}
		snap := snapshot(c.regions[0], backends...)
		snap.Positions, snap.Self.Position = positions, positions[c.regions[0]]
		r, q := newRouter(snap), from(c.country)
		e, picked, logged := r.Explain(q, noon, 1), r.Pick(q, nil, noon, 1).Backend, r.RegionOf(q, noon)
		if picked.Region != c.want || e.Chosen != picked.ID || logged != c.countsAs || e.Region != string(logged) {
			t.Errorf("%+v: picked %s for region %s, explained %s for region %s", c, picked.ID, logged, e.Chosen, e.Region)
		}
	}
}

func TestBoundClientOfWesternAsiaIsInTheTierOfItsRegion(t *testing.T) {
	r, q := newRouter(snapshot("us", backend("eu-1", "eu"), backend("ap-1", "ap"))), from("TR")
	first := r.Pick(q, nil, noon, 1)
	r.Bind(q, first, noon)
	if again := r.Pick(q, nil, noon, 1); again.Reason != ReasonAffinity || again.Tier != first.Tier {
		t.Errorf("the first pick is %+v, the second %+v", first, again)
	}
}

func TestSettingKeepsACountryOfWesternAsiaInItsRegion(t *testing.T) {
	table, err := geo.NewTable(map[string]geo.Region{"TR": geo.AP})
	if err != nil {
		t.Fatal(err)
	}
	place, _ := table.Place("TR")
	if got := newRouter(snapshot("eu", backend("eu-1", "eu"), backend("ap-1", "ap"))).RegionOf(Query{Place: place}, noon); got != geo.AP {
		t.Errorf("TR counts as %s", got)
	}
}

func TestWesternAsiaFollowsADrain(t *testing.T) {
	r := newRouter(snapshot("us", backend("eu-1", "eu"), backend("ap-1", "ap")))
	old, q := r.table.Load(), from("TR")
	r.Update(snapshot("us", backend("eu-1", "eu", draining), backend("ap-1", "ap")), noon)
	if before, after := old.placeOf(&q).Region, r.RegionOf(q, noon); before != geo.EU || after != geo.AP {
		t.Errorf("TR counts as %s in the old table, and as %s in the new one", before, after)
	}
}

func TestEachAppPlacesWesternAsiaByItsOwnBackends(t *testing.T) {
	snap := snapshot("eu", backend("shop-ap", "ap", app("shop")), backend("shop-eu", "eu", app("shop")),
		backend("video-dxb", "ap-dxb", app("video")), backend("video-eu", "eu", app("video")))
	snap.Positions["ap-dxb"] = geo.Region("ap-dxb").Locate(nil)
	snap.Services = []mesh.Service{{App: "www", SendTo: mesh.Shares{{App: "shop", Parts: mesh.AllParts}}}}
	r, q := newRouter(snap), from("SA")
	for service, want := range map[string]string{"shop": "shop-eu", "video": "video-dxb", "www": "shop-eu"} {
		q.App = service
		picked, ranked, e := r.Pick(q, nil, noon, 1).Backend, r.Rank(q, "", 1, noon, 1)[0].Backend, r.Explain(q, noon, 1)
		if picked.ID != want || ranked.ID != want || e.Chosen != want || e.Candidates[0].ID != want {
			t.Errorf("%s: picked %s, ranked %s, explained %+v", service, picked.ID, ranked.ID, e)
		}
		if logged := r.RegionOf(q, noon); logged != picked.Region.Parent() || e.Region != string(logged) {
			t.Errorf("%s: the region is %s in the log, and %s in the explanation", service, logged, e.Region)
		}
	}
}

func TestKeepsNearPlacesARegionAtItsParent(t *testing.T) {
	const own, other geo.Region = "us-central1", "sa-east-1"
	snap := snapshot(own, backend("north", own), backend("south", other))
	snap.Self.Position, snap.Positions = own.Locate(nil), map[geo.Region]geo.Vector{own: own.Locate(nil)}
	r := newRouter(snap)
	r.Tune(Tuning{KeepsNear: true})
	for country, want := range map[string]string{"VE": "north", "AR": "south"} {
		if got := r.Pick(from(country), nil, noon, 1).Backend.ID; got != want {
			t.Errorf("%s goes to %s, want %s", country, got, want)
		}
	}
}

func TestKeepsNear(t *testing.T) {
	pinned := from("VE")
	pinned.Place.Pinned = true
	for name, c := range map[string]struct {
		client         Query
		pop            geo.Region
		backends       []geo.Region
		countsAs, want geo.Region
	}{
		"near POP":               {from("VE"), "us", []geo.Region{"us", "sa"}, "us", "us"},
		"far POP":                {from("BR"), "us", []geo.Region{"us", "sa"}, "sa", "sa"},
		"setting":                {pinned, "us", []geo.Region{"us", "sa"}, "sa", "sa"},
		"POP without backends":   {from("VE"), "us", []geo.Region{"eu", "sa"}, "sa", "sa"},
		"POP without a position": {from("ZA"), "lab", []geo.Region{"lab", "af"}, "af", "af"},
		"POP in the same parent": {from("US"), "us-sjc", []geo.Region{"us-sjc", "us-iad"}, "us", "us-sjc"},
		"Africa by anycast":      {from("EG"), "ap-dxb", []geo.Region{"ap-dxb", "af-jnb"}, "ap-dxb", "ap-dxb"},
	} {
		var backends []mesh.Backend
		positions := map[geo.Region]geo.Vector{}
		for _, region := range c.backends {
			backends, positions[region] = append(backends, backend(string(region), region)), region.Locate(nil)
		}
		snap := snapshot(c.pop, backends...)
		snap.Positions, snap.Self.Position = positions, c.pop.Locate(nil)
		r, q := newRouter(snap), c.client
		r.Tune(Tuning{KeepsNear: true})
		e, picked, logged := r.Explain(q, noon, 1), r.Pick(q, nil, noon, 1).Backend, r.RegionOf(q, noon)
		if picked.Region != c.want || logged != c.countsAs {
			t.Errorf("%s: picked %s for region %s", name, picked.ID, logged)
		}
		if e.Chosen != picked.ID || e.Region != string(logged) || e.ByNearest != (logged != q.Place.Region) {
			t.Errorf("%s: %s", name, e.Sentence())
		}
		if n := testing.AllocsPerRun(10, func() { r.RegionOf(q, noon) }); n != 0 {
			t.Errorf("%s: %v allocations", name, n)
		}
	}
}
