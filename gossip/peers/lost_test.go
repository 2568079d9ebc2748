package peers_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/peers"
	"github.com/edgeproxy/edgeproxy/gossip/poptags"
)

func TestEphemeralPOPsDisplaceNoOtherLostPOP(t *testing.T) {
	known, now := open(t, t.TempDir()+"/peers"), time.Now()
	lose := func(name string, tags map[string]string, seen time.Time) {
		known.Describe(name, peers.Description{Tags: tags})
		known.SetLost(name, seen)
	}
	lose("lasting", nil, now.Add(-48*time.Hour))
	for i := range 100 {
		lose(fmt.Sprint("edge-", i), map[string]string{poptags.Ephemeral: "1"}, now)
	}
	if err := known.Update(nil, nil, now); err != nil {
		t.Fatal(err)
	}
	picks := map[string]int{}
	for range 1000 {
		p, _ := known.PickLost()
		picks[p.Node]++
	}
	if picks["lasting"] < 350 || len(picks) > 1+64 {
		t.Errorf("%d POPs are tried, the lasting one in %d of 1000 calls", len(picks), picks["lasting"])
	}
}
