package queue_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

const (
	far    = 150 * time.Millisecond
	nearer = 80 * time.Millisecond
)

// poolSeeds returns the number of traces for a slow test.
func poolSeeds(t *testing.T) uint64 {
	if needs.Variant.IsMet() {
		needs.Declare(t, needs.Variant, needs.CPU)
		return 5
	}
	needs.Slow(t)
	return 1
}

// threeRegions returns a pool with a POP and four workers in each region, and the default queue timeout.
func threeRegions(apart, work time.Duration, requests int, loads ...float64) pool {
	return pool{pops: 3, backends: 3, workers: 4, isLimited: true, regions: loads, apart: apart, queueTimeout: 5 * time.Second, requests: requests, work: work}
}

// TestPoolCollapsesIfRequestsTravelAtOnce shows that the model has the fault which the other tests of regions look for.
func TestPoolCollapsesIfRequestsTravelAtOnce(t *testing.T) {
	needs.Slow(t)
	p := threeRegions(far, page/2, 2000, 0.8, 0.8, 0.8)
	p.isUnmeasured = true
	result := p.measure(t, 1)
	t.Log(result)
	if result.mean() < 4*far || result.travelled < len(result.waits)/10 {
		t.Error("want waits of several round trips, and many requests in far regions")
	}
}

func TestPoolOfEvenRegionsLosesAtMostARoundTrip(t *testing.T) {
	seeds, chance := poolSeeds(t), 1.0
	if seeds == 1 {
		chance = 2
	}
	for _, apart := range []time.Duration{nearer, far} {
		for _, load := range []float64{0.65, 0.8} {
			p := threeRegions(apart, page/2, 4000, load, load, load)
			limited := p.measure(t, seeds)
			p.isLimited = false
			unlimited := p.measure(t, seeds).mean()
			t.Logf("%v apart, at a load of %v: %d ms without a limit; with one: %v", apart, load, unlimited.Milliseconds(), limited)
			if limited.mean() > scale(unlimited+apart, chance) {
				t.Error("the limit adds more than a round trip")
			}
			limited.wantLimitKept(t)
		}
	}
}

// Without far slots, the hot region's queue would reach its timeout.
func TestPoolLendsToAHotRegion(t *testing.T) {
	seeds := poolSeeds(t)
	for neighbours, want := range map[float64]time.Duration{0.15: far, 0.5: 1500 * time.Millisecond} {
		result := threeRegions(far, page/2, 3000, 1.15, neighbours, neighbours).measure(t, seeds)
		t.Logf("beside a load of %v: %v", neighbours, result)
		if result.mean() > want {
			t.Errorf("want a mean below %v", want)
		}
		result.wantLimitKept(t)
	}
}

func TestPoolSendsJobsToFarRegionsAsIfTheyWereNear(t *testing.T) {
	seeds := poolSeeds(t)
	chance := 1 + 0.5/float64(seeds)
	for _, loads := range [][]float64{{0.7, 0.7, 0.7}, {1.4, 0.55, 0.55}} {
		p := threeRegions(far, job, 1000, loads...)
		p.queueTimeout = 0
		result := p.measure(t, seeds)
		p.isUnmeasured = true
		atOnce := p.measure(t, seeds).mean()
		t.Logf("at loads of %v: %d ms if jobs travel at once; by the rules: %v", loads, atOnce.Milliseconds(), result)
		if result.mean() > scale(atOnce, 1.1*chance) {
			t.Errorf("jobs wait more than a tenth longer, beyond a margin of %.2f for chance", chance)
		}
	}
}

func TestRegionWithoutBackendsIsServedBesideFloodedOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := threeRegions(far, page, 0, 1, 1, 0)
		p.backends = 2
		m := p.start(t, &poolResult{})
		var crawlers sync.WaitGroup
		defer crawlers.Wait()
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		for i := range 20 {
			crawlers.Go(func() {
				for ctx.Err() == nil {
					m.request(ctx, i%2, page)
				}
			})
		}
		time.Sleep(5 * time.Second)
		for range 20 {
			if waited := m.request(ctx, 2, page); waited > time.Second {
				t.Fatalf("a request has waited for %v", waited)
			}
		}
	})
}
