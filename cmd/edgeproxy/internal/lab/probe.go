package lab

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// probe measures how much time the proxy adds to a connection, and how long a write takes to reach
// the other POPs.
type probe struct {
	testbed       *testbed
	traffic       *traffic
	rand          func(stream uint64) *rand.Rand
	isInteractive bool

	mu           sync.Mutex
	latencies    sample
	propagations sample
	writeErr     error // of the first write that did not reach every POP
	writes       int   // number of writes that have reached every POP
}

const (
	latencyInterval     = 50 * time.Millisecond
	propagationInterval = 150 * time.Millisecond
)

// measureLatency measures pairs of connections: one through the nearest POP, and then one directly
// to the same backend. The difference is the latency of the proxy.
func (p *probe) measureLatency(ctx context.Context) {
	r := p.rand(1)
	for loops.Sleep(ctx, latencyInterval) {
		c := p.traffic.clients[r.IntN(len(p.traffic.clients))]
		sess := &session{client: c, pop: p.testbed.nearest(c.place.At, r)}
		start := time.Now()
		p.traffic.runSession(ctx, sess, c.addr, 0)
		throughPOP := time.Since(start)
		b := p.testbed.backend(sess.backend)
		if ctx.Err() != nil || sess.err != nil || b == nil {
			continue
		}
		start = time.Now()
		if connectDirectly(ctx, b) != nil {
			continue // the backend has died meanwhile
		}
		p.mu.Lock()
		p.latencies.add(throughPOP - time.Since(start))
		p.mu.Unlock()
	}
}

// connectDirectly does the same as session.run, but without a POP.
func connectDirectly(ctx context.Context, b *backend) error {
	conn, err := dial(ctx, b.addr.String())
	if err != nil {
		return err
	}
	defer conn.Close()
	sess := &session{}
	if err := sess.readGreeting(conn); err != nil {
		return err
	}
	return conn.echo(sess.backend, "hello from the lab")
}

// measurePropagation writes to the beacon row on one POP after the other. It measures the time from
// the SQL statement until each other POP routes by the new value.
func (p *probe) measurePropagation(ctx context.Context) {
	r := p.rand(2)
	for n := int64(2); loops.Sleep(ctx, p.writeInterval()); n++ {
		pops := slices.DeleteFunc(p.testbed.allPOPs(), func(q *pop) bool { return p.testbed.network.isCut(q.name) })
		if len(pops) < 2 {
			continue
		}
		if err := p.measureWrite(ctx, pops, r.IntN(len(pops)), n); err != nil && ctx.Err() == nil {
			p.mu.Lock()
			p.writeErr = cmp.Or(p.writeErr, err)
			p.mu.Unlock()
		}
	}
}

// writeInterval returns the pause between two writes. An interactive lab soon writes rarely, or its
// writes would push the user's steps out of the events on the web page.
func (p *probe) writeInterval() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.isInteractive && p.writes >= 20 {
		return 10 * time.Second
	}
	return propagationInterval
}

// measureWrite makes one such write on pops[writer] and waits until the other POPs have it. It does
// not wait for POPs that are cut off meanwhile.
func (p *probe) measureWrite(ctx context.Context, pops []*pop, writer int, n int64) error {
	start := time.Now()
	if err := p.testbed.set(ctx, pops[writer], beacon, "weight", n); err != nil {
		return err
	}
	waiting := slices.Delete(slices.Clone(pops), writer, writer+1)
	cut := false
	_, err := waitUntil(ctx, maxWait, func() bool {
		cut = cut || p.testbed.network.isCut(pops[writer].name)
		waiting = slices.DeleteFunc(waiting, func(q *pop) bool {
			if cut || p.testbed.network.isCut(q.name) {
				return true
			}
			if q.backend(ctx, beacon).Weight < n {
				return false
			}
			p.mu.Lock()
			p.propagations.add(time.Since(start))
			p.mu.Unlock()
			return true
		})
		return len(waiting) == 0
	})
	if err != nil {
		return fmt.Errorf("a row written on POP %s has not reached POP %s: %w", pops[writer].name, waiting[0].name, err)
	}
	p.mu.Lock()
	p.writes++
	p.mu.Unlock()
	return nil
}

// finish waits until at least one write was measured, so that a short lab on a slow machine has a
// result too.
func (p *probe) finish(ctx context.Context) {
	_, _ = waitUntil(ctx, maxWait, func() bool { // if it gives up, the report says that there was no write
		_, _, writes, writeErr := p.results()
		return writes > 0 || writeErr != nil || len(p.testbed.allPOPs()) < 2
	})
}

// results returns the measurements so far. writeErr is the error of the first write that did not
// reach every POP.
func (p *probe) results() (latency, propagation Quantiles, writes int, writeErr error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.latencies.quantiles(), p.propagations.quantiles(), p.writes, p.writeErr
}
