//go:build linux

package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/figures"
)

const (
	longWait = 5 * time.Second // a POP's default backend_wait_secs
	maxLagMS = 5               // a higher mean lag of the clients makes the figures unreliable
)

// result has the outcomes of one target, by seed.
type result struct {
	target target
	seeds  [][]outcome
}

func (r result) total() summary { return summarize(slices.Concat(r.seeds...)) }

// keepBest keeps one of the results of each target: that with the fewest failures, and then with the lowest mean.
func keepBest(results []result) (best []result) {
	for _, r := range results {
		last := len(best) - 1
		if last < 0 || best[last].target.name != r.target.name {
			best = append(best, r)
		} else if a, b := r.total(), best[last].total(); cmp.Or(cmp.Compare(a.Failed, b.Failed), cmp.Compare(a.Mean, b.Mean)) < 0 {
			best[last] = r
		}
	}
	return best
}

// summary has the figures of some requests. Times are in ms.
type summary struct {
	Requests   int     `json:"requests"`
	Mean       float64 `json:"mean_wait_ms"`
	P99        float64 `json:"p99_wait_ms"`
	Lag        float64 `json:"mean_lag_ms"`
	Long       int     `json:"over_5s"`
	AtBusy     int     `json:"at_busy_backend"`
	Failed     int     `json:"failed"`
	MeanAtCut  float64 `json:"mean_wait_at_cut_ms,omitempty"` // of the served requests in the first half of a cut
	SpillAfter int     `json:"spill_after,omitempty"`
	FirstError string  `json:"first_error,omitempty"`
}

// summarize needs at least one outcome.
func summarize(outcomes []outcome) summary {
	s := summary{Requests: len(outcomes)}
	var waits []time.Duration
	var servedAtCut float64
	for _, o := range outcomes {
		waits = append(waits, o.wait)
		s.Mean += milliseconds(o.wait) / float64(s.Requests)
		s.Lag += milliseconds(o.lag) / float64(s.Requests)
		if o.wait > longWait {
			s.Long++
		}
		if o.isAtCut && o.err == nil {
			servedAtCut++
			s.MeanAtCut += (milliseconds(o.wait) - s.MeanAtCut) / servedAtCut
		}
		if o.wasBusy {
			s.AtBusy++
		}
		if o.err != nil {
			s.Failed, s.FirstError = s.Failed+1, cmp.Or(s.FirstError, o.err.Error())
		}
	}
	slices.Sort(waits)
	s.P99 = milliseconds(waits[len(waits)*99/100])
	return s
}

func milliseconds(d time.Duration) float64 { return d.Seconds() * 1e3 }

// writeJSON prints a summary for each target and seed.
func writeJSON(out io.Writer, results []result) error {
	report := map[string][]summary{}
	for _, r := range results {
		for _, outcomes := range r.seeds {
			s := summarize(outcomes)
			s.SpillAfter = r.target.spillAfter
			report[r.target.name] = append(report[r.target.name], s)
		}
	}
	return figures.WriteJSON(out, report)
}

// writeTable prints a line for each target, and below them the goals and the errors.
func writeTable(out io.Writer, results []result, s setup) error {
	lines := [][]string{{"wait in ms", "mean by seed", "mean", "p99", "failed", "over 5 s", "over limit"}}
	var notes string
	var lag float64
	for _, r := range results {
		total := r.total()
		lines, lag = append(lines, r.cells()), lag+total.Lag/float64(len(results))
		if goal := s.goal(r.target); goal > 0 {
			notes += r.goalLine(results, goal)
		}
		if r.target.name == "spill" {
			notes += fmt.Sprintf("spill: of the thresholds %v, it was best to spill once %d requests wait\n", spillThresholds, r.target.spillAfter)
		}
		if s.hasCut {
			notes += fmt.Sprintf("%s: in the first half of the cut, the served requests waited %.0f ms\n", r.target.name, total.MeanAtCut)
		}
		if total.Failed > 0 {
			notes += fmt.Sprintf("%s: the first failure was: %s\n", r.target.name, total.FirstError)
		}
	}
	notes += fmt.Sprintf("Each target got %d requests, at a load of %g. The clients were %.1f ms late on average.\n", results[0].total().Requests, s.load, lag)
	if lag > maxLagMS {
		notes += "The machine was too busy: stop other work, or name fewer -targets.\n"
	}
	if err := figures.WriteAligned(out, lines); err != nil {
		return err
	}
	_, err := fmt.Fprint(out, "\n", notes)
	return err
}

func (r result) cells() []string {
	var means []string
	for _, outcomes := range r.seeds {
		means = append(means, fmt.Sprintf("%4.0f", summarize(outcomes).Mean))
	}
	total, overLimit := r.total(), "-"
	if r.target.isLimited {
		overLimit = fmt.Sprint(total.AtBusy)
	}
	return []string{r.target.name, strings.Join(means, " "), fmt.Sprintf("%.0f", total.Mean), fmt.Sprintf("%.0f", total.P99),
		fmt.Sprint(total.Failed), fmt.Sprint(total.Long), overLimit}
}

// goalLine compares r with its baseline, or returns "" if that was not measured.
// A failed request misses the goal, because refusals shorten the wait.
func (r result) goalLine(results []result, goal float64) string {
	i := slices.IndexFunc(results, func(other result) bool { return other.target.name == r.target.baseline })
	if i < 0 {
		return ""
	}
	total := r.total()
	ratio, verdict := total.Mean/results[i].total().Mean, "MISSED"
	if ratio <= goal && total.Failed == 0 {
		verdict = "met"
	}
	return fmt.Sprintf("%s: %s the mean of %s; the goal of at most %g× without failures is %s\n",
		r.target.name, figures.Times(ratio), r.target.baseline, goal, verdict)
}
