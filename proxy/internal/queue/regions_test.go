package queue_test

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testaids/needs"
)

// threeRegions returns a pool with a POP and four workers in each region, and the default queue timeout.
func threeRegions(apart, work time.Duration, requests int, loads ...float64) pool {
	return pool{pops: 3, backends: 3, workers: 4, isLimited: true, regions: loads, apart: apart, queueTimeout: 5 * time.Second, requests: requests, work: work}
}

// TestPoolCollapsesIfRequestsTravelAtOnce shows that the model has the fault which the other tests of regions look for.
func TestPoolCollapsesIfRequestsTravelAtOnce(t *testing.T) {
	needs.Slow(t)
	p := threeRegions(150*time.Millisecond, page/2, 3000, 0.8, 0.8, 0.8)
	p.isUnmeasured = true
	result := p.measure(t, 1)
	t.Log(result)
	if result.mean() < time.Second || result.travelled < len(result.waits)/5 {
		t.Error("want waits of over a second, and many requests in far regions")
	}
}
