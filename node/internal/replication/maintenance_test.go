package replication

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/node/internal/tables/defaultapps"
)

func TestWhoTrimsMarks(t *testing.T) {
	const many = defaultapps.KeptMarks + 1
	earlier, later := []poplist.POP{{Name: "a"}}, []poplist.POP{{Name: "c"}}
	for name, c := range map[string]struct {
		pops  poplist.List
		marks int
		want  bool
	}{
		"alone":                {poplist.List{}, many, true},
		"few marks":            {poplist.List{}, many - 1, false},
		"the first POP":        {poplist.List{Peers: later, Alive: later}, many, true},
		"another POP":          {poplist.List{Peers: earlier, Alive: earlier}, many, false},
		"a peer has failed":    {poplist.List{Peers: later}, many, false},
		"a peer is still away": {poplist.List{Missing: []string{"c"}}, many, false},
	} {
		c.pops.Self.Name = "b"
		if got := shouldTrim(&c.pops, "b", c.marks); got != c.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}
