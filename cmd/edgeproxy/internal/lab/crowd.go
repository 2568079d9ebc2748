package lab

import (
	"context"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/internal/loops"
)

const (
	// A backend's share can only be measured with many open connections: with a few, all backends
	// are idle and chance decides. So the lab opens a crowd of additional connections for a while.
	// It opens them one after the other, because the POPs exchange their load only four times a
	// second.
	crowdSize      = 40
	crowdInterval  = 20 * time.Millisecond
	crowdStay      = 1500 * time.Millisecond
	shareTolerance = 0.15 // shares are never exact: they are of whole connections, and there is other traffic
)

// checkShare checks which share of all open connections in its region a backend has during a crowd.
// All connections count, not only those of the crowd, because POPs choose backends by all of them.
// If the share is wrong, it is measured again with up to four more crowds. The result is recorded
// as the invariant name, which also fails if propagationErr is not nil.
func (s *scenario) checkShare(ctx context.Context, b *backend, name string, propagationErr error) {
	weight := func(id string) float64 {
		return float64(s.testbed.written.value(id, "weight") * s.testbed.written.value(id, "soft_limit"))
	}
	total := 0.0
	for _, id := range s.testbed.idsIn(b.region) {
		if s.testbed.backend(id).alive() {
			total += weight(id)
		}
	}
	want := weight(b.id) / total
	clients := s.stats.newCounter(func(sess *session) bool { return sess.inCrowd && sess.region == b.region })
	share, all, ofBackend := 0.0, 0, 0
	sample := func() {
		for _, id := range s.testbed.idsIn(b.region) {
			n := s.testbed.backend(id).open()
			if all += n; id == b.id {
				ofBackend += n
			}
		}
	}
	for i := range 5 {
		s.sendCrowd(ctx, b.region, i, sample)
		if all > 0 {
			share = float64(ofBackend) / float64(all)
		}
		if math.Abs(share-want) <= shareTolerance || ctx.Err() != nil {
			break
		}
	}
	n, failed := clients.totals()
	clients.stop()
	if ctx.Err() == nil {
		s.record(name, propagationErr == nil && failed == 0 && n >= crowdSize && math.Abs(share-want) <= shareTolerance,
			"%.0f %% of the open connections in %s with %d test clients, %.0f %% expected from weights and limits%s", 100*share, b.region, n, 100*want, errorSuffix(propagationErr))
	}
}

// sendCrowd opens a crowd of connections from clients of a region, through all POPs that are not
// cut off, and waits until they are closed. It calls sample repeatedly while all of them are open.
// Each round uses other client addresses, because a client goes back to its last backend.
func (s *scenario) sendCrowd(ctx context.Context, region geo.Region, round int, sample func()) {
	var candidates []client
	for _, c := range s.traffic.clients {
		if c.place.Region == region.Parent() {
			candidates = append(candidates, c)
		}
	}
	pops := slices.DeleteFunc(s.testbed.allPOPs(), func(p *pop) bool { return s.testbed.network.isCut(p.name) })
	if own := s.testbed.pop(string(region)); own != nil && slices.ContainsFunc(pops, func(p *pop) bool { return p.region != region && p.region.Parent() == region.Parent() }) {
		pops = []*pop{own} // the others would send a part of the crowd to the sibling
	}
	var g sync.WaitGroup
	for i := range crowdSize {
		c := candidates[i%len(candidates)]
		sess := &session{client: c, pop: pops[rand.IntN(len(pops))], inCrowd: true}
		addr := c.sameNetwork(s.traffic.resolver, byte(round*crowdSize+i+1))
		g.Go(func() { s.traffic.runSession(ctx, sess, addr, crowdStay) })
		if !loops.Sleep(ctx, crowdInterval) {
			break
		}
	}
	for range int((crowdStay-crowdSize*crowdInterval)/crowdInterval) - 1 {
		if sample(); !loops.Sleep(ctx, crowdInterval) {
			break
		}
	}
	g.Wait()
}
