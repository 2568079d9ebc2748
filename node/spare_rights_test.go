package node

import (
	"fmt"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/memnet"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

func TestIdlePOPsKeepSpareRightsOnlyUpToTheFanoutLimit(t *testing.T) {
	needs.Slow(t)
	for fanoutLimit, wantsSpare := range map[int]bool{2: false, 3: true} {
		simulateEmpty(t, 24*time.Hour, memnet.Config{}, func(t *testing.T, m *virtualMesh) {
			m.env = []string{"EDGEPROXY_STRICT_LIMITS=on", fmt.Sprint("EDGEPROXY_FANOUT_LIMIT=", fanoutLimit)}
			for range 3 {
				m.add(public).start()
			}
			m.must(m.pops[0].create("first"))
			m.settle()
			m.pops[0].addLimitedBackend()
			time.Sleep(30 * time.Second)
			for _, p := range m.pops {
				if spare := p.router.Slots.Get(limitedBackend).Rights().Spare(); (spare > 0) != wantsSpare {
					t.Errorf("with fanout_limit %d, %s has %d spare rights", fanoutLimit, p.name, spare)
				}
			}
		})
	}
}
