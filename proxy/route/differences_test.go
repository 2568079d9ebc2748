package route

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/edgeproxy/edgeproxy/proxy/route/leases"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// describe returns all that picks read in a table, apart from the slots.
func (t *Table) describe() string {
	var out strings.Builder
	write := func(name string, p *appBackends) {
		fmt.Fprintf(&out, "\n%s:", name)
		for target := range p.targets() {
			b := *target.Backend
			b.Check, b.Registration = nil, nil
			fmt.Fprint(&out, "\n\t", b, target.capacity, target.meshLimit, target.appSlots, target.isCountedAtPOP, target.demand.place,
				p.settings, p.trustDownBefore.Load() == trustAlways, t.target(b.ID).Slot == t.estimate.slots.find(b.ID))
		}
	}
	for _, app := range meshtest.Apps {
		write("app "+app, t.apps.Get(app))
	}
	write("all", t.backendsOf(""))
	write("default listener", t.backendsFor(Query{NoListener: true}))
	fmt.Fprint(&out, "\n", maps.Collect(t.withheld.All()), slices.Sorted(maps.Keys(maps.Collect(t.awaited.All()))), t.defaultSplit != nil, t.limited.Len())
	if t.withoutPOPs != nil {
		out.WriteString("\nwithout POPs:" + t.withoutPOPs.describe())
	}
	return out.String()
}

// withPOPBackend returns the snapshot in which the backend "b" is a POP.
func withPOPBackend(snap *mesh.Snapshot) *mesh.Snapshot {
	b := snap.Backends.Get("b")
	if b == nil {
		return snap
	}
	next, pop := *snap, *b
	pop.POP = "us-1"
	next.Backends, next.POPs = snap.Backends.With(map[string]*mesh.Backend{"b": &pop}), map[netip.Addr]bool{}
	return &next
}

func TestTableThatFollowsDifferencesEqualsANewOne(t *testing.T) {
	followed, verdicts := NewRouter(affinity.NewAddresses(0, 1)), map[string]HealthStatus{}
	var needs leaseNeeds
	followed.SetLargeMesh(true)
	for step := range meshtest.RandomSteps(t, 1000) {
		followed.Update(withPOPBackend(step.Followed), noon)
		id := meshtest.IDs[step.Random.IntN(len(meshtest.IDs))]
		verdicts[id] = HealthStatus{Backend: id, Down: step.Random.IntN(2) == 0}
		fresh := NewRouter(affinity.NewAddresses(0, 1))
		fresh.SetLargeMesh(true)
		fresh.Update(withPOPBackend(step.Fresh), noon)
		for _, r := range []*Router{followed, fresh} {
			for _, id := range meshtest.IDs {
				r.Judge([]HealthStatus{{Backend: id, Down: verdicts[id].Down}}, noon)
			}
		}
		if got, want := followed.table.Load().describe(), fresh.table.Load().describe(); got != want {
			t.Fatalf("by differences:%s\nnew:%s", got, want)
		}
		var freshNeeds leaseNeeds
		needs.update(followed.table.Load(), leases.AllApps, 3)
		freshNeeds.update(fresh.table.Load(), leases.AllApps, 3)
		if !slices.Equal(needs.regions, freshNeeds.regions) || !slices.Equal(needs.likely, freshNeeds.likely) {
			t.Fatalf("leases by differences: %q %q, new: %q %q", needs.regions, needs.likely, freshNeeds.regions, freshNeeds.likely)
		}
		if got, want := len(followed.Slots.Stats()), step.Fresh.Backends.Len(); got != want {
			t.Fatalf("%d slots for %d backends", got, want)
		}
	}
}

func TestExclusionsAreThoseOfLoad(t *testing.T) {
	r, seq, kinds := NewRouter(affinity.NewAddresses(0, 1)), uint64(0), map[Exclusion]bool{}
	var held []Choice
	for step := range meshtest.RandomSteps(t, 3000) {
		r.Update(step.Followed, noon)
		id, isOn := meshtest.IDs[step.Random.IntN(len(meshtest.IDs))], step.Random.IntN(2) == 0
		switch target := r.table.Load().target(id); step.Random.IntN(5) {
		case 0:
			r.Judge([]HealthStatus{{Backend: id, Down: isOn}}, noon)
		case 1:
			r.SetBroken(id, isOn)
		case 2:
			seq++
			r.Learn(reports.Report{POP: "us-1", Seq: seq, At: noon, Whole: isOn, Counts: map[string]int64{id: 1}}, noon)
		case 3:
			if target != nil && target.Reserve(0) {
				held = append(held, Choice{Slot: target.Slot})
			}
			if len(held) > 3 {
				held[0].Slot.Release(0)
				held = held[1:]
			}
		case 4:
			for i := 0; target != nil && i < ejectAnyAfter; i++ {
				r.Failed(Choice{Backend: target.Backend, Slot: target.Slot}, noon)
			}
		}
		want := map[string]Exclusion{}
		for _, b := range meshtest.Backends(step.Followed.Backends) {
			if _, _, why := r.Load(&b, noon); why != Included && b.Routable() {
				want[b.ID], kinds[why] = why, true
			}
		}
		if got := r.Exclusions(noon); !maps.Equal(got, want) {
			t.Fatalf("exclusions %v, but Load gives %v", got, want)
		}
	}
	if !kinds[Down] || !kinds[Full] || !kinds[HangsUp] {
		t.Errorf("the changes have led only to %v", kinds)
	}
}
