package gossip

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/gossip/memnet"
)

// unrelatedStore counts the deltas with crdt.Delta.Unrelated.
type unrelatedStore struct {
	Store
	withTombstones, others *atomic.Int32
}

func (s unrelatedStore) Apply(ctx context.Context, peer string, d crdt.Delta) (crdt.Applied, error) {
	switch hasTombstone := slices.ContainsFunc(d.Records, func(rec crdt.Record) bool { return !rec.Live() }); {
	case d.Unrelated != nil && hasTombstone:
		s.withTombstones.Add(1)
	case d.Unrelated != nil:
		s.others.Add(1)
	}
	return s.Store.Apply(ctx, peer, d)
}

// TestEmptyPOPBetweenTwoMeshes: a connects to b and c before it has any row. The rows of b are stored at once. The
// tombstone of c comes later, so the store must learn that it is not about these rows.
func TestEmptyPOPBetweenTwoMeshes(t *testing.T) {
	var withTombstones, others atomic.Int32
	bubble(t, memnet.Config{Latency: region}, "a b c", nil, func(t *testing.T, l *lab) {
		a, b, c := l.pops["a"], l.pops["b"], l.pops["c"]
		a.cfg.HasRows = func(context.Context) bool { return len(a.store.heads()) > 0 }
		l.net.Cut(b.ip, c.ip)
		b.start()
		c.start()
		b.write("site", 1)
		c.write("site", 2)
		c.delete("site")
		c.store.set(func() {
			c.store.reading = func(part int) error {
				if part == 1 {
					return errors.New("the disk is busy")
				}
				return nil
			}
		})
		a.startWith(unrelatedStore{a.store, &withTombstones, &others})
		l.within(20*time.Second, "equal", l.equal("a", "b", "c"))
		if withTombstones.Load() != 1 || others.Load() != 0 {
			t.Errorf("unrelated deltas: %d with the tombstone, and %d others", withTombstones.Load(), others.Load())
		}
	})
}
