package route

import (
	"os"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/proxy/route/internal/hashes"
)

// failConnects records n failed connects to a backend.
func (r *Router) failConnects(id string, n int) {
	target := r.table.Load().target(id)
	for range n {
		r.Failed(Choice{Backend: target.Backend, Slot: target.Slot}, noon)
	}
}

// setMark has a function for each row of the manual's table, or for each of its causes. It marks the backend web-1 as its detector would.
var setMark = map[string]func(*Router){
	"none":                 func(*Router) {},
	"down":                 func(r *Router) { r.Judge([]HealthStatus{{Backend: "web-1", Down: true}}, noon) },
	"failed connect":       func(r *Router) { r.failConnects("web-1", 1) },
	"ejected":              func(r *Router) { r.failConnects("web-1", ejectAfter) },
	"outlier":              func(r *Router) { r.EjectOutlier(r.table.Load().target("web-1").Backend, noon) },
	"on trial: ends early": func(r *Router) { r.setTrials(r.Slots.Get("web-1"), trialShare) },
	"on trial: broken":     func(r *Router) { r.SetBroken("web-1", true) },
	"hollow":               func(r *Router) { r.Slots.Inherit("web-1", 1); r.makeHollow("web-1") },
	"deserted":             func(r *Router) { r.makeHollow("web-1") },
}

// decisionsWith returns the cells of the manual's table for one mark.
func decisionsWith(t *testing.T, mark func(*Router)) []string {
	r := routerWith(t, "eu", []string{"fallback=sorry"}, "web-1", "web-2", "sorry-1")
	marked, other := r.table.Load().target("web-1").Backend, r.table.Load().target("web-2").Backend
	r.AssumeWorked(noon)
	standing := r.Standing("web", "", noon)
	mark(r)

	state := "up"
	if _, _, why := r.Load(marked, noon); why != Included {
		state = string(why)
	}
	word := map[bool]string{true: "yes", false: "no"}
	cells := []string{
		"`" + state + "`",
		r.clientsOf("web-1"),
		word[r.HasWitness(other, noon)],
		word[r.MayWait(webClient, noon)],
	}
	if counts := !r.MayEjectOutlier(other, noon); counts != (state == "ejected") {
		t.Errorf("in the state %s, it counts towards the ejected half: %v", state, counts)
	}
	if shortens := r.Standing("web", "", noon) != standing; shortens != (state == "ejected" || state == "down") {
		t.Errorf("in the state %s, it shortens the DNS TTL: %v", state, shortens)
	}
	r.Judge([]HealthStatus{{Backend: "web-2", Down: true}}, noon)
	return append(cells, word[r.AppFor(webClient, Only{}, nil, noon) == "sorry"])
}

// clientsOf picks for 200 clients, and returns the table's word for the number that the backend gets.
func (r *Router) clientsOf(id string) string {
	got := 0
	for i := range uint64(200) {
		c := r.PickUnbound(webClient, Only{}, nil, noon, hashes.Mix(i))
		defer c.Slot.Release(0)
		if c.Backend.ID == id {
			got++
		}
	}
	switch {
	case got == 0:
		return "none"
	case got < 50:
		return "trials"
	}
	return "its share"
}

func TestMarksDecideAsTheManualSays(t *testing.T) {
	page, err := os.ReadFile("../../docs/internals/health.md")
	if err != nil {
		t.Fatal(err)
	}
	for name, mark := range setMark {
		name, _, _ = strings.Cut(name, ":")
		row := "| " + name + " | " + strings.Join(decisionsWith(t, mark), " | ") + " |"
		if !strings.Contains(string(page), row) {
			t.Errorf("the router decides as in this row, which health.md lacks:\n%s", row)
		}
	}
}
