package deploy

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/proxy/requestlog"
)

// This file decides whether a release is bad. It only computes.

const (
	minFailures   = 5
	minRise       = 0.05 // of the share of requests that fail
	minDeviations = 5    // standard deviations; high, because a watch tests many paths many times
)

// regression returns which requests fail after a switch that did not fail before it, or "".
// A path counts only if it had requests before, so that the odd paths of a scanner take no release back. A POP that
// has forgotten those requests still knows the failed ones, so then any other path counts if most of its requests fail.
func regression(before, after api.Requests, switched time.Time) string {
	isForgotten := slices.ContainsFunc(before.POPs, func(at requestlog.Coverage) bool { return !at.Off && at.Since.After(switched) })
	earlier := map[string]requestlog.Sum{}
	for _, sum := range before.Sums {
		earlier[sum.Key] = sum
	}
	for _, sum := range after.Sums {
		old, isKnown := earlier[sum.Key]
		mayHaveWorked := isForgotten && mostFail(sum)
		isJudged := isKnown || mayHaveWorked
		if isJudged && isWorse(old, sum) {
			return describeFailures("requests for "+sum.Key, old, sum)
		}
	}
	old, all := total(before), total(after)
	if mostFail(all) && isWorse(old, all) {
		return describeFailures("requests", old, all)
	}
	return ""
}

func mostFail(s requestlog.Sum) bool { return 2*s.Errors > s.Count }

// isWorse reports whether more requests fail than before, and not by chance. It uses a G-test, because a z-test
// takes a handful of failures for much rarer than they are.
func isWorse(before, after requestlog.Sum) bool {
	if after.Errors < minFailures {
		return false
	}
	if before.Count == 0 {
		return true
	}
	rise := float64(after.Errors)/float64(after.Count) - float64(before.Errors)/float64(before.Count)
	both := requestlog.Sum{Count: before.Count + after.Count, Errors: before.Errors + after.Errors}
	g := 2 * (logLikelihood(before) + logLikelihood(after) - logLikelihood(both))
	return rise >= minRise && g >= minDeviations*minDeviations
}

// logLikelihood returns the logarithm of the probability of the outcomes, if each request fails with their share.
func logLikelihood(s requestlog.Sum) (sum float64) {
	for _, n := range []int64{s.Errors, s.Count - s.Errors} {
		if n > 0 {
			sum += float64(n) * math.Log(float64(n)/float64(s.Count))
		}
	}
	return sum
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
