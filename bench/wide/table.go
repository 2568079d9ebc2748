//go:build linux

package main

import (
	"math"
	"slices"
	"strconv"
	"strings"
)

// Names of the targets.
const edgeproxy, before, haproxy, nginx, caddy = "edgeproxy", "before", "haproxy", "nginx", "caddy"

// table has the results, in the order in which they were first measured.
type table struct{ Rows []*row }

type row struct {
	Name   string               `json:"name"`
	Unit   string               `json:"unit"`
	Sizes  []int                `json:"sizes"`
	Values map[string][]float64 `json:"values"` // by target, one for each size
}

func (t *table) add(name, unit string, size int, target string, value float64) {
	i := slices.IndexFunc(t.Rows, func(r *row) bool { return r.Name == name })
	if i < 0 {
		i = len(t.Rows)
		t.Rows = append(t.Rows, &row{Name: name, Unit: unit, Values: map[string][]float64{}})
	}
	r := t.Rows[i]
	if target == edgeproxy {
		r.Sizes = append(r.Sizes, size)
	}
	r.Values[target] = append(r.Values[target], value)
}

// lines returns the cells of the table. The growth is that from the size before the last to the last.
func (t *table) lines() [][]string {
	lines := [][]string{{"", "", "sizes", edgeproxy, "growth", "/ best peer", "/ " + before}}
	for _, r := range t.Rows {
		own := r.Values[edgeproxy]
		var sizes, growth []float64
		for _, size := range r.Sizes {
			sizes = append(sizes, float64(size))
		}
		if n := len(own); n > 1 {
			growth = ratios(own[n-1:], own[n-2:])
		}
		lines = append(lines, []string{r.Name, r.Unit, join(sizes), join(own), join(growth), join(ratios(own, r.bestPeer())), join(ratios(own, r.Values[before]))})
	}
	return lines
}

// bestPeer returns the lowest value of a peer for each size.
func (r *row) bestPeer() (best []float64) {
	for _, peer := range []string{haproxy, nginx, caddy} {
		for i, value := range r.Values[peer] {
			if i == len(best) {
				best = append(best, value)
			}
			best[i] = min(best[i], value)
		}
	}
	return best
}

func ratios(a, b []float64) (all []float64) {
	for i := range min(len(a), len(b)) {
		all = append(all, a[i]/b[i])
	}
	return all
}

func join(values []float64) string {
	var words []string
	for _, v := range values {
		digits := 0
		if math.Abs(v) < 1 {
			digits = 2
		} else if math.Abs(v) < 10 {
			digits = 1
		}
		words = append(words, strconv.FormatFloat(v, 'f', digits, 64))
	}
	return strings.Join(words, " · ")
}
