//go:build linux

package main

import (
	"fmt"
	"io"

	"github.com/edgeproxy/edgeproxy/bench/internal/figures"
)

const (
	rowMoved   = "moved_percent"
	rowAtOnce  = "split_at_once_percent"
	rowAdded   = "split_after_scale_out_percent"
	rowBusiest = "busiest_to_mean"
)

// row is a line of the table.
type row struct {
	key, title string
	digits     int
	goal       float64 // the highest value of any seed, with --affinity-key
}

var rows = []row{
	{key: rowMoved, title: "clients that move if a proxy dies or joins, %"},
	{key: rowAtOnce, title: "rooms that split if two members come at once, %"},
	{key: rowAdded, title: "rooms that split if a backend is added, %"},
	{key: rowBusiest, title: "busiest backend to the mean", digits: 2, goal: 1.25},
}

// writeTable prints the range of each figure over the seeds, and whether the goal is met.
func writeTable(out io.Writer, targets []target, values figures.Values) error {
	lines := [][]string{{fmt.Sprintf("of %d backends", backends), "goal of key"}}
	for _, t := range targets {
		lines[0] = append(lines[0], t.name)
	}
	for _, r := range rows {
		line := []string{r.title, "-"}
		for _, t := range targets {
			s, _ := values.Summary(r.key, t.name) // each target has all rows
			if line = append(line, r.rangeOf(s)); t.hasKey {
				line[1] = r.verdict(s)
			}
		}
		lines = append(lines, line)
	}
	return figures.WriteAligned(out, lines)
}

func (r row) rangeOf(s figures.Summary) string {
	low, high := fmt.Sprintf("%.*f", r.digits, s.Min), fmt.Sprintf("%.*f", r.digits, s.Max)
	if low == high {
		return low
	}
	return low + " to " + high
}

func (r row) verdict(s figures.Summary) string {
	if s.Max > r.goal {
		return fmt.Sprint(r.goal, ": MISSED")
	}
	return fmt.Sprint(r.goal, ": met")
}
