//go:build linux

package main

import (
	"errors"
	"fmt"
	"io"
	"math"
	"slices"

	"github.com/edgeproxy/edgeproxy/bench/internal/figures"
)

const limit = "limit"

// comparison is edgeproxy's time in a measure, divided by that of a peer or by the limit.
type comparison struct {
	Measure string  `json:"measure"`
	To      string  `json:"to"`
	Goal    float64 `json:"goal,omitempty"` // the largest good ratio; 0 if there is no goal
	Ratio   float64 `json:"ratio"`
}

var comparisons = []comparison{
	{Measure: firstByte, To: limit, Goal: 1.1},
	{Measure: post, To: limit, Goal: 1.1},
	{Measure: firstVisit, To: limit, Goal: 1.2},
	{Measure: firstVisit, To: nginx, Goal: 0.9},
	{Measure: inChromium, To: nginx, Goal: 0.8},
	{Measure: afterStart, To: limit, Goal: 1.3},
	{Measure: afterSilence, To: limit, Goal: 1.3},
	{Measure: firstVisit, To: caddy},
	{Measure: inChromium, To: caddy},
	{Measure: firstVisit, To: nginx + withBBR},
	{Measure: inChromium, To: nginx + withBBR},
	{Measure: firstVisit, To: caddy + withBBR},
	{Measure: inChromium, To: caddy + withBBR},
}

// report is the result of a run. Times are in ms.
type report struct {
	Service     string             `json:"service"`
	Slow        float64            `json:"slow"`
	Bytes       int                `json:"bytes"`
	GzipBytes   int                `json:"gzip_bytes"`
	Targets     []string           `json:"targets"`
	Limits      map[string]float64 `json:"limits"`
	Times       figures.Values     `json:"times"`
	Comparisons []comparison       `json:"comparisons"`
}

// limits returns the least times that the lines allow with gzip and without hints. TCP, TLS and the request take three
// short round trips and a long one. The assets take one more trip, to the POP or to the app, and their time on the short line.
func limits(gzipBytes int) map[string]float64 {
	const withHeaders = 1500.0 / 1448 // of IP and TCP
	short, long := milliseconds(shortRoundTrip), milliseconds(longRoundTrip)
	first := 3*short + long
	cached := first + short + float64(gzipBytes)*8*withHeaders/shortMbit/1000
	return map[string]float64{
		firstByte: first, post: first, another: cached, inChromium: cached,
		firstVisit: cached + long, afterStart: cached + long, afterSilence: cached + long,
	}
}

func (b *bench) report() report {
	r := report{Service: b.cfg.service, Slow: b.cfg.slow, Targets: b.cfg.targets, Times: b.times}
	r.Bytes, r.GzipBytes = b.site.sizes()
	r.Limits = limits(r.GzipBytes)
	for _, c := range comparisons {
		own, other := b.times[c.Measure][edgeproxy], b.times[c.Measure][c.To]
		if c.To == limit {
			other = slices.Repeat([]float64{r.Limits[c.Measure]}, len(own))
		}
		if c.Ratio = figures.Ratio(own, other); !math.IsNaN(c.Ratio) {
			r.Comparisons = append(r.Comparisons, c)
		}
	}
	return r
}

func (r report) write(out io.Writer, asJSON bool) error {
	if asJSON {
		return figures.WriteJSON(out, r)
	}
	if r.Times[rateRow(downloadTrips[0])] != nil {
		return figures.WriteAligned(out, r.downloadLines())
	}
	fmt.Fprintf(out, "A page of %d KB, %d KB with gzip. Service: %s.\n", r.Bytes/1000, r.GzipBytes/1000, r.Service)
	if r.Slow > 1 {
		fmt.Fprintf(out, "The lines were %g times slower, and the times are divided by that. So CPU time counts less than it should.\n", r.Slow)
	}
	fmt.Fprintln(out)
	err := figures.WriteAligned(out, r.timeLines())
	fmt.Fprintln(out)
	return errors.Join(err, figures.WriteAligned(out, r.ratioLines()))
}

func (r report) timeLines() [][]string {
	lines := [][]string{append([]string{"median (least to most), ms", limit}, r.Targets...)}
	for _, measure := range allMeasures {
		line := []string{measure, fmt.Sprintf("%.0f", r.Limits[measure])}
		for _, target := range r.Targets {
			cell := "-"
			if s, ok := r.Times.Summary(measure, target); ok {
				cell = fmt.Sprintf("%.0f (%.0f-%.0f)", s.Median, s.Min, s.Max)
			}
			line = append(line, cell)
		}
		if r.Times[measure] != nil {
			lines = append(lines, line)
		}
	}
	return lines
}

func (r report) ratioLines() [][]string {
	lines := [][]string{{edgeproxy, "to", "ratio", "goal", ""}}
	for _, c := range r.Comparisons {
		line := []string{c.Measure, c.To, figures.Times(c.Ratio)}
		if c.Goal > 0 {
			line = append(line, fmt.Sprintf("≤ %.1f", c.Goal))
		}
		if c.Goal > 0 && c.Ratio > c.Goal {
			line = append(line, "missed")
		}
		lines = append(lines, line)
	}
	return lines
}
