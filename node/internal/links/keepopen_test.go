package links

import (
	"fmt"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
)

func TestPeersToKeepOpen(t *testing.T) {
	list := &poplist.List{Self: poplist.POP{Name: "self", Position: geo.Position{Lat: 1}.Vector()}}
	for i := 11; i >= 1; i-- { // 1 is the nearest
		p := poplist.POP{Name: fmt.Sprint(i), Position: geo.Position{Lat: 1, Lon: float64(i)}.Vector()}
		list.Alive = append(list.Alive, p)
	}
	for _, test := range []struct {
		backendsAt string
		wasDialled bool
		want, warm string
	}{
		{"", false, "", ""},
		{"2 5 10 11 gone", false, "2 5 10", "2 5 10"},
		{"self 11", true, "1 2 3 4 5 6 7 8 11", "11"},
		{"self", false, "1 2 3 4 5 6 7 8 9 10 11", ""},
	} {
		snap := &mesh.Snapshot{Self: mesh.POP{Node: "self"}}
		for at := range strings.FieldsSeq(test.backendsAt) {
			meshtest.AddBackends(&snap.Backends, mesh.Backend{ID: at, At: at})
		}
		got, warm := new(Links).peersToKeepOpen(snap.Self, popsWithBackends(snap), list, test.wasDialled)
		if strings.Join(got, " ") != test.want || strings.Join(warm, " ") != test.warm {
			t.Errorf("%+v: got %q, warm %q", test, got, warm)
		}
	}
}
