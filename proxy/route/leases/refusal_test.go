package leases_test

import (
	"slices"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route/leases"
)

// newsTime is how long the end of a connection may take to reach all POPs: its POP's next look, the lender's, and two messages.
const newsTime = 2*leases.Interval + 2*step

// tcpClient cannot queue, so it leaves if the lender reports that the backend is full.
type tcpClient struct {
	at             *pop
	cameAt, endsAt time.Time // endsAt is zero until it has a slot
}

// tcpCounts are the results of runTCP.
type tcpCounts struct {
	clients, refused int
	refusedLate      int // more than newsTime after the backend was last full
}

// runTCP sends clients to random POPs. They would keep load slots busy on average, and each keeps its slot for hold.
func (w *world) runTCP(t *testing.T, d time.Duration, load float64, hold time.Duration) (counts tcpCounts) {
	var clients []*tcpClient
	var open int64
	var fullAt time.Time
	leaves := func(c *tcpClient) bool {
		p, waited := c.at, w.now.Sub(c.cameAt)
		switch {
		case c.endsAt.Equal(w.now):
			p.usage.Open, open = p.usage.Open-1, open-1
			return true
		case !c.endsAt.IsZero() || waited%leases.Interval != 0:
		case p.usage.Open < p.lease.Ceiling():
			p.usage.Open, p.usage.Opened, open = p.usage.Open+1, p.usage.Opened+1, open+1
			c.endsAt = w.now.Add(hold)
			p.exchange.WakeIfIdle()
		case p.lease.IsFull(w.now) || waited >= 2*time.Second:
			counts.refused++
			if w.now.Sub(fullAt) > newsTime {
				counts.refusedLate++
			}
			return true
		case p.lease.Miss():
			p.exchange.Wake()
		}
		return false
	}
	for range d / step {
		w.now = w.now.Add(step)
		w.deliver(t)
		if w.rng.Float64() < load*step.Seconds()/hold.Seconds() {
			clients = append(clients, &tcpClient{at: w.pops[w.rng.IntN(len(w.pops))], cameAt: w.now})
			counts.clients++
		}
		clients = slices.DeleteFunc(clients, leaves)
		if open == w.limit {
			fullAt = w.now
		}
		for _, p := range w.pops {
			p.renew()
		}
	}
	return counts
}

// TestEndedConnectionsDoNotKeepABackendFull has seven POPs at five slots, of which half are busy on average.
func TestEndedConnectionsDoNotKeepABackendFull(t *testing.T) {
	w := newWorld(1, 7, 5)
	w.isLAN = true
	w.run(t, 6*time.Second, w.limit, false)
	if counts := w.runTCP(t, 100*time.Second, 2.5, 300*time.Millisecond); counts.refused == 0 || counts.refusedLate > 0 {
		t.Errorf("want refusals, but only while the backend is full: %+v", counts)
	}
}
