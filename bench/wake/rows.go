//go:build linux

package main

import (
	"fmt"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/figures"
)

// row is a line of the table.
type row struct {
	key, title string
	situation  situation // of the apps that count; empty: all
	digits     int
	goal       *goal // or nil
	value      func(sample) float64
}

var rows = []row{
	{"failed", "failed jobs", "", 0, &goal{}, func(s sample) float64 { return float64(s.failed) }},
	{"still_running", "workers that never stop", "", 0, &goal{}, func(s sample) float64 { return float64(s.awake) }},
	{"idle_s", "median time from a worker's last job to its stop, s", "", 1, nil, func(s sample) float64 { return figures.Median(s.idles) }},

	{"worker_seconds", "day: worker-seconds", day, 0, &goal{times: 0.6}, func(s sample) float64 { return sum(s.runs) }},
	{"starts", "day: starts", day, 0, &goal{times: 0.5}, func(s sample) float64 { return float64(len(s.runs)) }},
	{"single_over_2s", "day: single jobs that wait over 2 s", day, 0, &goal{times: 0.5}, func(s sample) float64 { return countOver(2, s.waits[single]) }},
	{"mean_wait_s", "day: mean wait of all jobs, s", day, 2, &goal{times: 1}, func(s sample) float64 { return mean(s.waits[single], s.waits[inRush]) }},
	{"single_median_s", "day: median wait of single jobs, s", day, 2, nil, func(s sample) float64 { return figures.Median(s.waits[single]) }},
	{"rush_mean_s", "day: mean wait in the rush, s", day, 2, nil, meanInRush},

	{"cold_mean_s", "a rush with none awake: mean wait, s", cold, 2, &goal{times: 1, plus: 0.75}, meanInRush},
	{"warm_mean_s", "a rush with one awake: mean wait, s", warm, 2, &goal{times: 1, plus: 0.75}, meanInRush},
	{"near_longest_s", "a new region: longest wait, s", near, 2, &goal{times: 0.3}, func(s sample) float64 { return longest(s.waits[earlyVisit], s.waits[lateVisit]) }},
	{"near_median_ms", "a new region: median wait after 30 s, ms", near, 1, &goal{times: 1, plus: 30}, func(s sample) float64 { return 1e3 * figures.Median(s.waits[lateVisit]) }},
}

// goal limits edgeproxy's figure to times that of the peer, plus a margin.
type goal struct{ times, plus float64 }

func (g goal) isMet(ofPeer, own float64) bool { return own <= g.times*ofPeer+g.plus }

func (g goal) String() string {
	switch {
	case g.times == 0:
		return fmt.Sprint(g.plus)
	case g.plus > 0:
		return fmt.Sprint(g.plus, " more")
	case g.times == 1:
		return "no more"
	}
	return fmt.Sprint(g.times, " of the peer")
}

// sample has the measurements of some apps. Times are in seconds.
type sample struct {
	waits         map[kind][]float64
	runs, idles   []float64 // of the workers
	failed, awake int
}

func sampleOf(apps ...*app) sample {
	s := sample{waits: map[kind][]float64{}}
	for _, a := range apps {
		s.awake += a.awake
		for _, o := range a.outcomes {
			s.waits[o.kind] = append(s.waits[o.kind], o.wait.Seconds())
			if o.err != nil {
				s.failed++
			}
		}
		for _, w := range a.workers {
			s.runs, s.idles = appendSeconds(s.runs, w.runs), appendSeconds(s.idles, w.idles)
		}
	}
	return s
}

func appendSeconds(seconds []float64, times []time.Duration) []float64 {
	for _, d := range times {
		seconds = append(seconds, d.Seconds())
	}
	return seconds
}

func meanInRush(s sample) float64 { return mean(s.waits[inRush]) }

func mean(lists ...[]float64) float64 {
	all := slices.Concat(lists...)
	return sum(all) / float64(len(all))
}

func longest(lists ...[]float64) float64 { return slices.Max(slices.Concat(lists...)) }

func sum(values []float64) (total float64) {
	for _, v := range values {
		total += v
	}
	return total
}

func countOver(limit float64, values []float64) (count float64) {
	for _, v := range values {
		if v > limit {
			count++
		}
	}
	return count
}
