//go:build linux

package main

import (
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"

	"github.com/edgeproxy/edgeproxy/bench/internal/figures"
)

// writeTable prints one block per figure and one line per target in it.
func (r *results) writeTable(w io.Writer) error {
	e := r.env
	fmt.Fprintf(w, "%s  Linux %s, %d CPUs, %s network, %s; %d rounds of %g s, %d connections, %d streams, %d idle\n", e.Time, e.Kernel, e.CPUs,
		e.Network, e.Go, e.Rounds, e.Seconds, e.Conns, e.Streams, e.Idle)
	for _, t := range e.Targets {
		if v := e.Versions[t]; v != "" {
			fmt.Fprintf(w, "%s %s  ", t, v)
		}
	}
	fmt.Fprint(w, "\n\n")
	lines := [][]string{{"", "", "median", "min", "max", "to best peer", "to haproxy"}}
	for _, m := range r.measures {
		for _, f := range m.figures {
			lines = append(lines, r.lines(f)...)
		}
	}
	if err := figures.WriteAligned(w, lines); err != nil {
		return err
	}
	_, err := io.WriteString(w, r.notes())
	return err
}

// lines returns the block of one figure.
func (r *results) lines(f figures.Figure) (out [][]string) {
	title := f.Title
	if f.Unit != "" {
		title += ", " + f.Unit
	}
	for _, row := range r.rows(f) {
		out = append(out, []string{title, row.Name, formatNumber(row.Median, f.Digits), formatNumber(row.Min, f.Digits),
			formatNumber(row.Max, f.Digits), figures.Times(row.vsPeer), figures.Times(row.vsHAProxy)})
		title = ""
	}
	return out
}

// notes returns the text below the table: how to read it, the errors, and what may have distorted the figures.
func (r *results) notes() string {
	var b strings.Builder
	b.WriteString("\nRates and GB/s: more is better, all else: less is. A ratio is the median over the rounds of own value / the other's.\n")
	for _, t := range r.env.Targets {
		if isEdgeproxy(t) {
			b.WriteString(r.ratios(t, caddy) + r.ratios(t, caddyDefault))
		}
	}
	b.WriteString(r.ratios(edgeproxy, edgeproxyBefore) + r.ratios(edgeproxyRoutes, edgeproxy) + r.ratios(edgeproxyLimit, edgeproxyRoutes))
	b.WriteString(r.ratios(edgeproxyRetry, edgeproxy) + r.ratios(edgeproxyStateless, edgeproxy) + r.ratios(edgeproxyMatch, edgeproxy))
	for _, t := range r.errorCounts {
		fmt.Fprintf(&b, "%s, %s: %d errors, the first: %s\n", t.Measure, t.Target, t.Errors, t.First)
	}
	for _, helper := range []string{busyLoad, busyBackend} {
		if share := r.busyShares[helper]; share > 0.9 {
			fmt.Fprintf(&b, "The %s process used up to %.0f %% of its threads: rates may be its limit; CPU figures hold.\n", helper, 100*share)
		}
	}
	if share := r.busyShares[busyOthers]; share > 0.1 {
		fmt.Fprintf(&b, "Others used up to %.0f %% of the machine: rates and latencies mean little; CPU figures hold better.\n", 100*share)
	}
	return b.String()
}

// ratios returns a line for each measure in which both targets take part.
func (r *results) ratios(own, other string) string {
	var b strings.Builder
	for _, m := range r.measures {
		var ratios []string
		for _, f := range m.figures {
			if byTarget := r.values[f.Key]; len(byTarget[own]) > 0 && len(byTarget[other]) > 0 {
				ratios = append(ratios, strings.TrimSpace(f.Title)+" "+figures.Times(figures.Ratio(byTarget[own], byTarget[other])))
			}
		}
		if len(ratios) > 0 {
			fmt.Fprintf(&b, "%s to %s: %s\n", own, other, strings.Join(ratios, "; "))
		}
	}
	return b.String()
}

// formatNumber formats v with commas between the thousands.
func formatNumber(v float64, digits int) string {
	s := strconv.FormatFloat(math.Abs(v), 'f', digits, 64)
	whole, fraction, _ := strings.Cut(s, ".")
	for i := len(whole) - 3; i > 0; i -= 3 {
		whole = whole[:i] + "," + whole[i:]
	}
	if fraction != "" {
		whole += "." + fraction
	}
	if v < 0 && strings.ContainsAny(s, "123456789") {
		whole = "-" + whole
	}
	return whole
}

// report is the JSON form of results.
type report struct {
	Environment environment        `json:"environment"`
	Figures     []figureReport     `json:"figures"`
	Errors      []errorCount       `json:"errors"`
	Busy        map[string]float64 `json:"busy"` // highest shares of CPU time, see busyLoad
}

type figureReport struct {
	Key     string         `json:"key"`
	Title   string         `json:"title"`
	Unit    string         `json:"unit,omitempty"`
	Better  string         `json:"better"` // more or less
	Targets []targetReport `json:"targets"`
}

type targetReport struct {
	figures.Summary
	BestPeer  string   `json:"best_peer,omitempty"`
	ToPeer    *float64 `json:"to_best_peer,omitempty"`
	ToHAProxy *float64 `json:"to_haproxy,omitempty"`
}

func (r *results) report() report {
	out := report{Environment: r.env, Figures: []figureReport{}, Errors: append([]errorCount{}, r.errorCounts...), Busy: r.busyShares}
	for _, m := range r.measures {
		for _, f := range m.figures {
			fr := figureReport{Key: f.Key, Title: strings.TrimSpace(f.Title), Unit: f.Unit, Better: f.Better()}
			for _, row := range r.rows(f) {
				fr.Targets = append(fr.Targets, targetReport{row.Summary, row.peer, finiteOrNil(row.vsPeer), finiteOrNil(row.vsHAProxy)})
			}
			if len(fr.Targets) > 0 {
				out.Figures = append(out.Figures, fr)
			}
		}
	}
	return out
}

// finiteOrNil returns nil for values that JSON cannot represent: NaN and infinity.
func finiteOrNil(v float64) *float64 {
	if math.IsNaN(v) || math.IsInf(v, 0) {
		return nil
	}
	return &v
}

func (r *results) writeJSON(w io.Writer) error { return figures.WriteJSON(w, r.report()) }
