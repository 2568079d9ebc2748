package main

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
)

// staleAfter is the age from which a load report is stale: other POPs rely on it less.
const staleAfter = 3 * time.Second

// popTable returns the POPs as a table.
func popTable(l api.Load) ([]column, [][]cell) {
	columns := []column{{name: "pop"}, {name: "region"}, {name: "state"}, {"rtt", true}, {"report-age", true}, {"connections", true}, {"new/s", true}, {"waiting", true}}
	rows := make([][]cell, len(l.POPs))
	for i, p := range l.POPs {
		row := []cell{{text: p.Node}, {text: p.Region}, popState(p), {text: formatMilliseconds(p.RTT)}, {text: formatMilliseconds(p.Lag)}}
		if p.Lag != nil {
			row = append(row, cell{text: formatCount(p.Connections)}, cell{text: formatRate(p.Rate)})
		} else {
			row = append(row, cell{}, cell{})
		}
		rows[i] = append(row, waitingCell(p.Waiting))
	}
	return columns, rows
}

func popState(p api.POPLoad) cell {
	switch {
	case p.Status != "alive" && p.Status != "":
		return cell{p.Status, statusColours[p.Status]}
	case p.Lag == nil:
		return cell{"silent", red}
	case *p.Lag > float64(staleAfter.Milliseconds()):
		return cell{"stale", yellow}
	}
	return cell{"alive", green}
}

// backendTable returns the backends as a table. order is a key of orders.
func backendTable(l api.Load, order string) ([]column, [][]cell) {
	columns := []column{{name: "id"}, {name: "app"}, {name: "region"}, {name: "state"}, {"connections", true}, {"own", true}, {"new/s", true},
		{"soft", true}, {"hard", true}, {"room", true}, {name: "by-pop"}}
	list := slices.Clone(l.Backends)
	slices.SortFunc(list, func(a, b api.BackendLoad) int {
		return cmp.Or(sortOrders[order](a, b), strings.Compare(a.ID, b.ID))
	})
	rows := make([][]cell, len(list))
	for i, b := range list {
		room := cell{}
		if b.Headroom != nil {
			room.text = formatCount(*b.Headroom)
			if *b.Headroom <= 0 {
				room.paint = yellow
			}
		}
		rows[i] = []cell{
			{text: b.ID}, {text: b.App}, {text: b.Region}, {text: b.State, paint: stateColours[b.State]},
			{text: formatCount(b.Connections)}, {text: formatCount(b.Own)}, {text: formatRate(b.Rate)},
			{text: formatCount(b.SoftLimit)}, {text: formatCount(b.HardLimit)}, room, {text: formatPOPCounts(b.ByPOP)},
		}
	}
	return withWhy(columns, rows, func(i int) string { return describeWhy(list[i].State, list[i].Why) })
}

// dropMinorColumns makes room for by-pop and why in the table of backends. It keeps the sort column.
func dropMinorColumns(columns []column, rows [][]cell, order string, width int) ([]column, [][]cell) {
	minor := slices.DeleteFunc([]string{"soft", "hard", "own", "region"}, func(name string) bool { return name == order })
	return dropColumns(columns, rows, width, minor...)
}

// sortOrders has the columns by which backends can be sorted. Numbers are in descending order, except room.
var sortOrders = map[string]func(a, b api.BackendLoad) int{
	"id":          func(_, _ api.BackendLoad) int { return 0 },
	"app":         func(a, b api.BackendLoad) int { return strings.Compare(a.App, b.App) },
	"region":      func(a, b api.BackendLoad) int { return strings.Compare(a.Region, b.Region) },
	"state":       func(a, b api.BackendLoad) int { return strings.Compare(a.State, b.State) },
	"connections": func(a, b api.BackendLoad) int { return cmp.Compare(b.Connections, a.Connections) },
	"own":         func(a, b api.BackendLoad) int { return cmp.Compare(b.Own, a.Own) },
	"new/s":       func(a, b api.BackendLoad) int { return cmp.Compare(b.Rate, a.Rate) },
	"room":        func(a, b api.BackendLoad) int { return cmp.Compare(headroom(a), headroom(b)) },
}

func headroom(b api.BackendLoad) int64 {
	if b.Headroom == nil {
		return math.MaxInt64
	}
	return *b.Headroom
}

// formatPOPCounts returns the counts as one word, for awk.
func formatPOPCounts(counts map[string]int64) string {
	var parts []string
	for _, pop := range slices.Sorted(maps.Keys(counts)) {
		parts = append(parts, fmt.Sprintf("%s=%d", pop, counts[pop]))
	}
	return strings.Join(parts, ",")
}

func formatCount(n int64) string { return strconv.FormatInt(n, 10) }

func formatRate(rate float64) string { return strconv.FormatFloat(rate, 'f', 1, 64) }

// formatMilliseconds returns a duration in ms as text, or "" for nil.
func formatMilliseconds(ms *float64) string {
	if ms == nil {
		return ""
	}
	return fmt.Sprintf("%.1f ms", max(*ms, 0))
}
