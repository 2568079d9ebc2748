package replication

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/gossip"
)

// lateAfter is the age from which a record does not count for the propagation time. It
// waited for a POP that was off, or came in a snapshot.
const lateAfter = time.Minute

// DelayBounds are the upper bounds of Counts.Delays.
var DelayBounds = [...]time.Duration{
	2 * time.Millisecond, 5 * time.Millisecond, 10 * time.Millisecond, 15 * time.Millisecond, 20 * time.Millisecond, 25 * time.Millisecond, 35 * time.Millisecond,
	50 * time.Millisecond, 75 * time.Millisecond, 100 * time.Millisecond, 150 * time.Millisecond, 200 * time.Millisecond, 300 * time.Millisecond, 500 * time.Millisecond,
	time.Second, 2 * time.Second, 5 * time.Second, 10 * time.Second, 30 * time.Second,
}

// Counts are the numbers of records from other POPs since a Replication was opened.
type Counts struct {
	Changed   uint64                       // records that changed a row
	Late      uint64                       // of these, records that were older than lateAfter
	Delays    [len(DelayBounds) + 1]uint64 // the other changed records, by the time since their write; the last value is for times above all bounds
	DelaySum  time.Duration
	Conflicts uint64
	Refused   uint64
	Held      uint64 // records that were put into quarantine
}

// counts counts the records from other POPs. It is safe for concurrent use.
type counts struct {
	mu sync.Mutex
	n  Counts
}

// add counts the result of a delta. now is mesh time in milliseconds.
func (c *counts) add(a crdt.Applied, now int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, rec := range a.Changed {
		if mayBeCleanUp := sqlite.IsCleanedUp(rec.Table) && !rec.Live(); mayBeCleanUp { // that has the time of its rule
			continue
		}
		delay := max(time.Duration(now-rec.Latest().Milli())*time.Millisecond, 0)
		if delay > lateAfter {
			c.n.Late++
			continue
		}
		i, _ := slices.BinarySearch(DelayBounds[:], delay)
		c.n.Delays[i]++
		c.n.DelaySum += delay
	}
	c.n.Changed += uint64(len(a.Changed))
	c.n.Conflicts += uint64(a.Conflicts)
	c.n.Refused += uint64(len(a.Refused))
	c.n.Held += uint64(a.Held)
}

// Metrics has the values for the metrics of a Replication.
type Metrics struct {
	Counts      Counts
	Digest      *sqlite.Digest // nil if the database could not be read
	Missing     uint64         // writes that peers are known to have and this POP lacks
	DiskProblem bool           // the disk or the database cannot store what is written
	Offset      time.Duration  // mesh time minus this machine's clock
	Peers       []gossip.PeerStatus
	Streams     gossip.Stats
}

// Metrics returns the current numbers.
func (r *Replication) Metrics(ctx context.Context) Metrics {
	m := Metrics{
		Missing: r.missingWrites(), DiskProblem: r.records.DiskProblem() != "" || r.streams.Unable() != "" || r.isPaused(),
		Offset: r.streams.Offset(), Peers: r.streams.Peers(), Streams: r.streams.Stats(),
	}
	if d, err := r.db.Store.Digest(ctx); err == nil {
		m.Digest = &d
	}
	r.counts.mu.Lock()
	defer r.counts.mu.Unlock()
	m.Counts = r.counts.n
	return m
}

// Stall stops the loop that applies the records of other POPs, until resume is called. It is for tests.
func (r *Replication) Stall() (resume func()) {
	r.counts.mu.Lock()
	return r.counts.mu.Unlock
}
