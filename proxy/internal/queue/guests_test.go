package queue_test

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// regionalGoals has the highest mean delays with the option regional_queues, as ratios to those of bestSpill.
var regionalGoals = []struct {
	name            string
	pool            pool
	onePOP, twoPOPs float64 // in each region
}{
	{"jobs", threeRegions(far, job, 600, 0.7, 0.7, 0.7), 1.1, 1.25},
	{"jobs in a hot region", threeRegions(far, job, 600, 1.4, 0.3, 0.3), 1.1, 1.25},
	{"pages in a hot region", threeRegions(far, page/2, 2500, 1.1, 0.15, 0.15), 1.2, 1.25},
}

func TestPoolWithRegionalQueuesEqualsTheBestSpill(t *testing.T) {
	seeds, chance := min(poolSeeds(t), 3), 1.1
	if seeds == 1 {
		chance = 1.3
	}
	for _, goal := range regionalGoals {
		p := goal.pool
		p.isRegional, p.queueTimeout = true, 0
		for perRegion, want := range map[int]float64{1: goal.onePOP, 2: goal.twoPOPs} {
			p.pops = 3 * perRegion
			result := p.measure(t, seeds)
			ratio := result.mean().Seconds() / p.bestSpill(seeds).Seconds()
			t.Logf("%s, %d POPs: %.2f times the mean of spill: %v", goal.name, p.pops, ratio, result)
			if ratio > chance*want || result.guests != result.travelled {
				t.Errorf("want at most %v times, and only guests in far regions", want)
			}
			result.wantLimitKept(t)
		}
	}
}

// Only the requests of POPs without the option take far slots directly, so there must be both kinds.
func TestPoolKeepsItsLimitWhileSomePOPsLackRegionalQueues(t *testing.T) {
	seeds := min(poolSeeds(t), 2)
	for name, change := range map[string]func(*pool){
		"turned on and off":           func(p *pool) { p.switchEvery = 5 * time.Second },
		"turned on and off quickly":   func(p *pool) { p.switchEvery = 2200 * time.Millisecond },
		"the same with six POPs":      func(p *pool) { p.switchEvery, p.pops = 4*time.Second, 6 },
		"a region lacks the row":      func(p *pool) { p.popsWithout = 1 },
		"a part of a region lacks it": func(p *pool) { p.popsWithout, p.pops = 2, 6 },
	} {
		p := threeRegions(far, job/2, 1500, 1.1, 0.5, 0.8)
		p.isRegional, p.queueTimeout = true, 0
		change(&p)
		result := p.measure(t, seeds)
		t.Logf("%s: %v", name, result)
		if result.guests == 0 || result.guests == result.travelled {
			t.Errorf("%s: want guests beside other far requests", name)
		}
		if result.refused > 0 || result.overLimit > 2 { // as without the option, POPs that ask at the same moment can pass it
			t.Errorf("%s: the limit is not kept", name)
		}
	}
}

func TestPoolServesARegionWithoutBackendsAsGuests(t *testing.T) {
	p := threeRegions(far, page/2, 2000, 0.4, 0.4, 0.6)
	p.backends, p.isRegional = 2, true
	result := p.measure(t, poolSeeds(t))
	t.Log(result)
	if share := float64(result.guests) / float64(len(result.waits)); share < 0.4 || result.mean() > scale(far, share)+page {
		t.Errorf("want its requests to be guests, and to lose little more than their round trip")
	}
	result.wantLimitKept(t)
}

// By the mean times, the far worker is free first. But this time it is the near one.
func TestGuestReturnsToAWorkerThatHasBecomeIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := threeRegions(far, job, 0, 1, 1)
		p.pops, p.backends, p.workers, p.isRegional, p.queueTimeout = 2, 2, 1, true, time.Hour
		m := p.start(t, &poolResult{})
		m.request(t.Context(), 0, 40*time.Second)
		m.request(t.Context(), 1, 20*time.Second)
		m.tasks.Go(func() { m.request(t.Context(), 1, 2*time.Minute) })
		time.Sleep(10 * time.Second)
		m.tasks.Go(func() { m.request(t.Context(), 0, 4*time.Second) })
		time.Sleep(time.Second)
		if waited := m.request(t.Context(), 0, quickCall); waited > 6*time.Second {
			t.Errorf("the job has waited for %v, although its own worker was free after 3 s", waited)
		}
	})
}

// Each guest returns many times before it gets a slot, and must not lose it by that.
func TestBatchOfLongJobsKeepsAllRegionsBusy(t *testing.T) {
	needs.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		const jobs, work = 18, 10 * time.Second
		p := threeRegions(far, job, 0, 1, 1, 1)
		p.workers, p.isRegional, p.queueTimeout = 1, true, time.Hour
		result := &poolResult{}
		m, began := p.start(t, result), time.Now()
		var batch sync.WaitGroup
		for range jobs {
			batch.Go(func() { m.request(t.Context(), 0, work) })
		}
		if batch.Wait(); time.Since(began) > jobs*work/3+work/4 || result.refused+result.overLimit > 0 {
			t.Errorf("three workers need %v for %d jobs of %v: %v", time.Since(began), jobs, work, result)
		}
	})
}
