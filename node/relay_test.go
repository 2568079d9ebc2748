package node

import (
	"database/sql"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/gossip/memnet"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestRelayForwardsADeleteAndCannotStoreIt: --wait names the relay, and the tombstone stays until the relay has it.
func TestRelayForwardsADeleteAndCannotStoreIt(t *testing.T) {
	needs.Slow(t)
	const slow = 200 * time.Millisecond
	simulateEmpty(t, 24*time.Hour, memnet.Config{Latency: time.Millisecond}, func(t *testing.T, m *virtualMesh) {
		m.env = []string{"EDGEPROXY_FANOUT_LIMIT=2"}
		relay, writer, last := m.add(public), m.add(public), m.add(public)
		m.net.SetLink(writer.ip, last.ip, memnet.Link{Latency: slow})
		for _, p := range m.pops {
			p.start()
		}
		m.must(writer.create("first"))
		m.settle()
		time.Sleep(10 * time.Second) // the broadcast trees find the fastest paths
		db, err := sql.Open(sqlite.Driver, relay.dir+"/routing.db")
		m.must(err)
		defer db.Close()
		_, err = db.Exec("PRAGMA busy_timeout = 60000; CREATE TRIGGER broken BEFORE UPDATE ON crdt_control BEGIN SELECT RAISE(ABORT, 'disk full'); END")
		m.must(err)

		m.must(writer.delete("first"))
		if time.Sleep(slow / 2); last.weight("first") != 0 {
			t.Fatal("the relay has not forwarded the delete")
		}
		expectPending := func() {
			t.Helper()
			for _, p := range []*virtualPOP{writer, last} {
				confirmed, err := p.confirmer.Confirm(t.Context(), api.Confirm{Wait: 3000})
				if err != nil || len(confirmed.Pending) != 1 || confirmed.Pending[0].POP != relay.name {
					t.Errorf("%s waits for %v, error %v; want the relay", p.name, confirmed.Pending, err)
				}
				if p.records().Tombstones == 0 {
					t.Errorf("%s has purged the tombstone", p.name)
				}
			}
		}
		if last.db.Replication().Stream(relay.name).Heads.Covers(writer.db.Replication().Heads()) {
			t.Error("the delete counts as stored at the relay")
		}
		time.Sleep(4 * time.Minute)
		expectPending()
		_ = relay.end() // its last write fails too; now the last heads of its stream count
		expectPending()

		_, err = db.Exec("DROP TRIGGER broken")
		m.must(err)
		relay.start()
		m.settle()
		for began := time.Now(); last.records().Tombstones > 0; time.Sleep(10 * time.Second) {
			if time.Since(began) > 10*time.Minute {
				t.Fatal("the tombstone stays, although all POPs have it")
			}
		}
	})
}
