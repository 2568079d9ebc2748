package steering

import (
	"fmt"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/geo"
)

// places are cities, in degrees.
var places = map[string]geo.Position{
	"ashburn": {Lat: 39.0, Lon: -77.5}, "newyork": {Lat: 40.7, Lon: -74.0}, "frankfurt": {Lat: 50.1, Lon: 8.7},
	"paris": {Lat: 48.9, Lon: 2.4}, "saopaulo": {Lat: -23.5, Lon: -46.6}, "tokyo": {Lat: 35.7, Lon: 139.7},
	"berlin": {Lat: 52.5, Lon: 13.4}, "rio": {Lat: -22.9, Lon: -43.2}, "chicago": {Lat: 41.9, Lon: -87.6},
}

// view reads POPs as "frankfurt", or with their state as in "frankfurt:maintenance". The first is self.
func view(pops string) *View {
	v := &View{}
	for _, text := range strings.Fields(pops) {
		name, state, _ := strings.Cut(text, ":")
		p := POP{Node: name, Position: places[name].Vector(), State: Ready}
		switch state {
		case "":
		case "silent":
			p.Silent = true
		case "new":
			p.New = true
		default:
			p.State = State(state)
		}
		v.POPs = append(v.POPs, p)
	}
	v.Self = v.POPs[0].Node
	heard := 0
	for _, p := range v.POPs {
		if !p.Silent {
			heard++
		}
	}
	v.Isolated = Isolated(heard, len(v.POPs))
	return v
}

func TestChoose(t *testing.T) {
	const world = "ashburn newyork frankfurt paris saopaulo tokyo"
	for _, test := range []struct {
		name, pops, from, without, want string
		settled                         bool
	}{
		{"two are nearly as near", world, "chicago", "", "ashburn newyork", true},
		{"those of another continent are not", world, "rio", "", "saopaulo", true},
		{"a place that is not known is that of the POP that answers", world, "", "", "ashburn newyork", true},
		{"maintenance", "ashburn newyork:maintenance frankfurt", "chicago", "", "ashburn", false},
		{"the next one if the nearest is silent", "ashburn frankfurt saopaulo:silent", "rio", "", "ashburn", false},
		{"another continent's maintenance changes nothing", "ashburn frankfurt:maintenance saopaulo", "rio", "", "saopaulo", true},
		{"a POP without a backend", "frankfurt paris tokyo", "berlin", "frankfurt", "paris", false},
		{"a POP that is just ready waits", "frankfurt:new paris", "berlin", "", "paris", false},
		{"all are just ready", "frankfurt:new paris:new", "berlin", "", "frankfurt paris", true},
		{"no POP has a backend", "frankfurt paris:maintenance", "berlin", "frankfurt paris", "frankfurt", false},
		{"all are in maintenance", "frankfurt:maintenance paris:maintenance", "berlin", "", "frankfurt paris", true},
		{"one fails, one stops", "frankfurt:failing paris:stopping", "berlin", "", "frankfurt", false},
		{"cut off from most POPs", "tokyo frankfurt:silent paris:silent", "berlin", "", "frankfurt paris tokyo", true},
		{"cut off from the backends, too", "tokyo frankfurt:silent paris:silent", "berlin", "tokyo", "frankfurt paris", true},
		{"half of the POPs are silent", "tokyo frankfurt:silent", "berlin", "", "tokyo", false},
	} {
		v := view(test.pops)
		chosen, settled := v.Choose(Client{Position: places[test.from].Vector()}, func(node string) bool { return !strings.Contains(test.without, node) })
		if test.from == "" {
			chosen, settled = v.Choose(Client{}, func(string) bool { return true })
		}
		var names []string
		for _, p := range chosen {
			names = append(names, p.Node)
		}
		if got := strings.Join(names, " "); got != test.want || settled != test.settled {
			t.Errorf("%s: %s, settled %v; want %s, %v", test.name, got, settled, test.want, test.settled)
		}
	}
}

// TestChooseShares: of many POPs at one place each gets clients, and a network keeps its POPs.
func TestChooseShares(t *testing.T) {
	v := &View{}
	for i := range 6 {
		v.POPs = append(v.POPs, POP{Node: fmt.Sprint("pop-", i), Position: places["paris"].Vector(), State: Ready})
	}
	count := map[string]int{}
	for i := range 600 {
		c := Client{Position: places["berlin"].Vector(), Network: fmt.Sprint(i)}
		chosen, _ := v.Choose(c, func(string) bool { return true })
		again, _ := v.Choose(c, func(string) bool { return true })
		if len(chosen) != maxPOPs || chosen[0] != again[0] {
			t.Fatalf("%v, then %v", chosen, again)
		}
		count[chosen[0].Node]++
	}
	for _, p := range v.POPs {
		if n := count[p.Node]; n < 50 || n > 150 {
			t.Errorf("%s is first for %d of 600 networks, want about 100", p.Node, n)
		}
	}
}

func BenchmarkChoose(b *testing.B) {
	v := &View{Self: "pop-0"}
	for i := range 1000 {
		v.POPs = append(v.POPs, POP{Node: fmt.Sprint("pop-", i), Position: geo.Position{Lat: float64(i%150 - 75), Lon: float64(i%360 - 180)}.Vector(), State: Ready})
	}
	c := Client{Position: places["berlin"].Vector(), Network: "192.0.2.0/24"}
	for b.Loop() {
		v.Choose(c, func(string) bool { return true })
	}
}

func TestPinnedClientLeavesItsRegionOnlyIfNoPOPThereServes(t *testing.T) {
	v := view("saopaulo ashburn")
	v.POPs[0].Region, v.POPs[1].Region = geo.SA, geo.US
	c := Client{Position: places["rio"].Vector(), Place: geo.Place{Region: geo.US, Pinned: true}}
	for failing, want := range map[string]string{"": "ashburn", "saopaulo": "ashburn", "ashburn": "saopaulo"} {
		chosen, settled := v.Choose(c, func(node string) bool { return node != failing })
		if len(chosen) != 1 || chosen[0].Node != want || settled != (want == "ashburn") {
			t.Errorf("while %q fails: %v, settled %v", failing, chosen, settled)
		}
	}
}
