package replication

import (
	"errors"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/geo/steering"
	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/node/internal/tables"
)

func TestPOPThatCannotReadItsRowsAsksSlowly(t *testing.T) {
	if got := statePause(errors.New("disk I/O error"), true); got != tables.RetryInterval {
		t.Errorf("pauses for %s after an error", got)
	}
	if got := statePause(nil, true); got != statePollInterval {
		t.Errorf("pauses for %s without an error", got)
	}
}

func TestLongSyncLeavesTheWholeWaitForTheState(t *testing.T) {
	const syncTime = 2 * syncTimeout
	a := []poplist.POP{{Name: "a", Alive: true, State: steering.Ready}}
	for _, awaited := range []string{"a", ""} {
		v := syncView{joining: true, receiving: true, lacksState: true, awaitedPeer: awaited, pops: &poplist.List{Alive: a, Peers: a}}
		v.peers = []gossip.PeerStatus{{Node: "a", Connected: true, Heads: crdt.VersionVector{{Node: "a"}: 1}}}
		var first firstSync
		for ; v.age < time.Hour && first.waitsFor(v) != ""; v.age += time.Second {
			if v.age == syncTime {
				v.heads, v.receiving = v.peers[0].Heads, false
			}
		}
		if v.age != syncTime+syncTimeout {
			t.Errorf("awaited peer %q: waits %s", awaited, v.age)
		}
	}
	var transfer stateTransfer
	transfer.setRowsMissingAt(time.Now())
	if got := transfer.waitedFor(gossip.PeerStatus{Since: time.Now().Add(-syncTime)}); got >= syncTime {
		t.Errorf("the sync counts as a wait of %s for the state", got)
	}
}
