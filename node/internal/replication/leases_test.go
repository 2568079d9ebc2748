package replication

import (
	"strconv"
	"testing"

	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/protocol"
)

func TestPOPOfTheLastReleaseLendsButAnOlderOneDoesNot(t *testing.T) {
	pop := func(name string, number int) poplist.POP {
		return poplist.POP{Name: name, Tags: map[string]string{protocol.Tag: strconv.Itoa(number)}}
	}
	var lenders lenderList
	lenders.follow(&poplist.List{Alive: []poplist.POP{pop("last", protocol.Oldest), pop("older", protocol.Oldest-1), pop("today", protocol.Current)}})
	if got := lenders.candidates; len(got) != 2 || got[0].Name != "last" || got[1].Name != "today" {
		t.Errorf("the candidates are %v, want last and today", got)
	}
}
