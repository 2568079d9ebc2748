package lab

import (
	"context"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/geo/mmdb"
	"github.com/edgeproxy/edgeproxy/internal/loops"
)

const (
	maxStay = 200 * time.Millisecond
	// One connection of this many goes to a random POP instead of the nearest one, because routes on
	// the internet do not follow geography.
	detourRate = 8
)

// traffic simulates users in many countries.
type traffic struct {
	testbed  *testbed
	clients  []client
	resolver *mmdb.Resolver
	stats    *stats
	seed     uint64
}

// run simulates the given number of users until ctx ends.
func (t *traffic) run(ctx context.Context, users int) {
	var g sync.WaitGroup
	for i := range users {
		g.Go(func() { t.user(ctx, i, rand.New(rand.NewPCG(t.seed, uint64(i)))) })
	}
	g.Wait()
}

// user opens one connection after the other, each from the next country.
func (t *traffic) user(ctx context.Context, i int, r *rand.Rand) {
	for ; ctx.Err() == nil; i++ {
		c := t.clients[i%len(t.clients)]
		sess := &session{client: c, pop: t.choosePOP(c, r)}
		t.runSession(ctx, sess, c.sameNetwork(t.resolver, byte(r.IntN(200)+1)), time.Duration(r.Int64N(int64(maxStay))))
		if sess.err != nil && !sess.backendDied && !loops.Sleep(ctx, 50*time.Millisecond) { // if all sessions fail, do not use all CPUs
			return
		}
	}
}

// finish waits until clients of every country were served or a connection has failed, so that a
// short lab on a slow machine has a result too.
func (t *traffic) finish(ctx context.Context) {
	_, _ = waitUntil(ctx, maxWait, func() bool { // if it gives up, the report names the missing clients
		countries, failed := t.stats.servedCountries()
		return countries == len(t.clients) || failed > 0
	})
}

// choosePOP returns the POP that a client connects to: mostly the nearest one.
func (t *traffic) choosePOP(c client, r *rand.Rand) *pop {
	if r.IntN(detourRate) == 0 {
		pops := t.testbed.allPOPs()
		return pops[r.IntN(len(pops))]
	}
	return t.testbed.nearest(c.place.At, r)
}

// runSession opens one connection and counts its result, unless ctx has ended meanwhile.
func (t *traffic) runSession(ctx context.Context, sess *session, addr netip.Addr, stay time.Duration) {
	sess.snapshot = t.testbed.history.latest()
	sess.run(ctx, addr, stay)
	if ctx.Err() != nil {
		return
	}
	sess.backendDied = sess.err != nil && t.testbed.brokeWithBackend(*sess, time.Now())
	if sess.err == nil {
		sess.wrongRegion = !slices.ContainsFunc(t.testbed.history.since(sess.snapshot), func(s snapshot) bool {
			return s.allows(sess.client.place.Region, sess.pop.region, sess.region)
		})
	}
	t.stats.add(sess)
}
