package replication

import (
	"fmt"
	"maps"
	"testing"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
)

func TestEndedOrigins(t *testing.T) {
	ended := crdt.VersionVector{{Node: "self", Epoch: 1}: 1, {Node: "peer", Epoch: 1}: 2, {Node: "gone", Epoch: 9}: 3}
	heads := crdt.VersionVector{{Node: "self", Epoch: 2}: 1, {Node: "peer", Epoch: 2}: 1, {Node: "~marker", Epoch: 1}: 1}
	heads.Raise(ended)
	peers := []poplist.POP{{Name: "peer", Alive: true}}
	list := &poplist.List{Self: poplist.POP{Name: "self"}, Peers: peers, Alive: peers}
	if got := endedOrigins(heads, list); !maps.Equal(got, ended) {
		t.Errorf("%v have ended, want %v", got, ended)
	}
}

func TestWhatIsWorthRetiring(t *testing.T) {
	for _, c := range []struct {
		pops, epochs int
		want         bool
	}{{199, 1, false}, {200, 1, true}, {3, 1000, false}, {3, 3000, true}} {
		ended := crdt.VersionVector{}
		for i := range c.pops * c.epochs {
			ended[crdt.Origin{Node: fmt.Sprint("pop-", i%c.pops), Epoch: uint32(i)}] = 1
		}
		if got := new(Replication).isWorthRetiring(ended); got != c.want {
			t.Errorf("%d POPs with %d epochs each: %v", c.pops, c.epochs, got)
		}
	}
}
