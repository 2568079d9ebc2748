package deploy

import (
	"fmt"
	"math"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/proxy/requestlog"
)

// This file decides whether a release is bad. It only computes.

const (
	minFailures   = 5
	minRise       = 0.05 // of the share of requests that fail
	minDeviations = 5    // of a two-proportion z-test; high, because a watch tests many paths many times
)

// regression returns which requests fail after a switch that did not fail before it, or "".
// A path counts only if it had requests before, so that the odd paths of a scanner take no release back.
func regression(before, after api.Requests) string {
	earlier := map[string]requestlog.Sum{}
	for _, sum := range before.Sums {
		earlier[sum.Key] = sum
	}
	for _, sum := range after.Sums {
		if old, isKnown := earlier[sum.Key]; isKnown && isWorse(old, sum) {
			return describeFailures("requests for "+sum.Key, old, sum)
		}
	}
	old, all := total(before), total(after)
	if mostFail := 2*all.Errors > all.Count; mostFail && isWorse(old, all) {
		return describeFailures("requests", old, all)
	}
	return ""
}

// isWorse reports whether more requests fail than before, and not by chance.
func isWorse(before, after requestlog.Sum) bool {
	if after.Errors < minFailures {
		return false
	}
	if before.Count == 0 {
		return true
	}
	n, m := float64(before.Count), float64(after.Count)
	rise := float64(after.Errors)/m - float64(before.Errors)/n
	pooled := float64(before.Errors+after.Errors) / (n + m)
	deviation := math.Sqrt(pooled * (1 - pooled) * (1/n + 1/m))
	return rise >= minRise && rise >= minDeviations*deviation
}

func total(r api.Requests) requestlog.Sum {
	if r.All == nil {
		return requestlog.Sum{}
	}
	return *r.All
}

func describeFailures(what string, before, after requestlog.Sum) string {
	return fmt.Sprintf("%d of %d %s failed after the switch, and %d of %d before it", after.Errors, after.Count, what, before.Errors, before.Count)
}
