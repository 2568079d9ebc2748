//go:build linux

package main

import (
	"fmt"
	"io"
	"strings"

	"github.com/edgeproxy/edgeproxy/bench/internal/figures"
)

const (
	maxLagMS      = 5 // a higher mean lag of the clients makes the figures unreliable
	shownFailures = 5
)

type report struct {
	Results  map[string]result `json:"results"` // by the key of the row
	Failures []string          `json:"failures,omitempty"`
	Jobs     int               `json:"jobs"` // of each target
	Lag      float64           `json:"mean_lag_ms"`
}

// result has the figures of one row. The goal applies to all its traces together.
type result struct {
	Peer    figure `json:"proxyd"`
	Own     figure `json:"edgeproxy"`
	Goal    string `json:"goal,omitempty"`
	Verdict string `json:"verdict,omitempty"` // met or MISSED
}

type figure struct {
	Value   float64            `json:"value"`
	ByTrace map[string]float64 `json:"by_trace,omitempty"`
}

func newReport(apps []*app) report {
	r := report{Results: map[string]result{}}
	for _, row := range rows {
		r.Results[row.key] = row.resultOf(apps)
	}
	var lags []float64
	for _, a := range apps {
		for _, o := range a.outcomes {
			lags = append(lags, 1e3*o.lag.Seconds())
			if o.err != nil {
				r.Failures = append(r.Failures, fmt.Sprintf("%s: the job of second %.1f in %s has failed after %.1f s: %v",
					a.name(), o.at.Seconds(), regions[o.region].name, o.wait.Seconds(), o.err))
			}
		}
	}
	r.Jobs, r.Lag = len(lags)/2, mean(lags)
	return r
}

func (r row) resultOf(apps []*app) result {
	res := result{Peer: r.figureOf(apps, peer), Own: r.figureOf(apps, agent)}
	if r.goal != nil {
		res.Goal, res.Verdict = r.goal.String(), "MISSED"
		if r.goal.isMet(res.Peer.Value, res.Own.Value) {
			res.Verdict = "met"
		}
	}
	return res
}

func (r row) figureOf(apps []*app, t target) figure {
	f := figure{ByTrace: map[string]float64{}}
	var counted []*app
	for _, a := range apps {
		if a.target == t && (r.situation == "" || r.situation == a.trace.situation) {
			counted = append(counted, a)
		}
		if a.target == t && r.situation == a.trace.situation {
			f.ByTrace[a.trace.name] = r.value(sampleOf(a))
		}
	}
	f.Value = r.value(sampleOf(counted...))
	return f
}

// writeTable prints a line for each row, and below them the first failures.
func (r report) writeTable(out io.Writer) error {
	lines := [][]string{{"", "goal", "systemd-socket-proxyd", "edgeproxy", ""}}
	for _, row := range rows {
		res := r.Results[row.key]
		cell := func(f figure) string { return fmt.Sprintf("%.*f", row.digits, f.Value) }
		lines = append(lines, []string{row.title, res.Goal, cell(res.Peer), cell(res.Own), res.Verdict})
	}
	notes := []string{fmt.Sprintf("Each target got %d jobs. The clients were %.1f ms late on average.", r.Jobs, r.Lag)}
	if r.Lag > maxLagMS {
		notes = append(notes, "The machine was too busy: stop other work.")
	}
	notes = append(notes, r.Failures[:min(len(r.Failures), shownFailures)]...)
	if err := figures.WriteAligned(out, lines); err != nil {
		return err
	}
	_, err := fmt.Fprintf(out, "\n%s\n", strings.Join(notes, "\n"))
	return err
}
