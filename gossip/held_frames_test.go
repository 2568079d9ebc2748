package gossip

import (
	"fmt"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/gossip/memnet"
)

// writeTransaction writes rows and publishes them as one delta.
func (p *pop) writeTransaction(rows int) {
	var all crdt.Delta
	p.store.set(func() {
		before := p.store.replica.Heads()
		for i := range rows {
			d := p.store.replica.Write(backend(fmt.Sprint("row", i)), crdt.At(time.Now().UnixMilli()), map[string]crdt.Value{"weight": crdt.IntValue(1)})
			all.Records = append(all.Records, d.Records...)
		}
		all.Ranges = before.Missing(p.store.replica.Heads())
	})
	p.mesh.Publish(all)
}

func TestTransactionOfManyFramesIsStoredAtOnce(t *testing.T) {
	const rows = 500
	for name, change := range map[string]func(*Config){
		"pushed":                   func(*Config) {},
		"pulled after an overflow": func(c *Config) { c.QueueKeys = 10 },
		"pulled from a neighbour":  func(c *Config) { c.FanoutLimit = 2 },
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, memnet.Config{Latency: region}, "a b c d e f g h", func(c *Config) { c.FrameBytes = 512; change(c) }, func(t *testing.T, l *lab) {
				for _, p := range l.pops {
					p.start()
				}
				time.Sleep(10 * time.Second)
				l.pops["a"].writeTransaction(rows)
				l.within(10*time.Second, "equal", l.equal())
				for _, p := range l.pops {
					p.mu.Lock()
					for _, a := range p.applied {
						if n := len(a.Changed); n != 0 && n != rows {
							t.Errorf("%s stored %d of %d rows", p.name, n, rows)
						}
					}
					p.mu.Unlock()
				}
			})
		})
	}
}

func TestHeldFramesHaveLimits(t *testing.T) {
	start := time.Now()
	for name, c := range map[string]struct {
		records, bytes int
		after          time.Duration
	}{"records": {records: maxHeldRecords + 1}, "bytes": {bytes: maxHeldBytes + 1}, "time": {after: maxHeldTime + 1}} {
		var h heldFrames
		if got := h.add(inboxItem{}, start); got != nil {
			t.Fatalf("%s: the first frame of a push was not held", name)
		}
		next := inboxItem{delta: crdt.Delta{Records: make([]crdt.Record, c.records)}, size: c.bytes}
		if got := h.add(next, start.Add(c.after)); len(got) != 2 || got[0].delta.Atomic {
			t.Errorf("%s: want both frames, to be stored in batches; got %d", name, len(got))
		}
	}
}
