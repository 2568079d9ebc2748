package main

import (
	"fmt"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/edgeproxy/edgeproxy/proxy/requestlog"
)

// sumTable returns the columns of a table of sums, and a function that returns the cells of one.
func sumTable(by string, total int64) ([]column, func(requestlog.Sum) []cell) {
	columns := []column{{name: by}, {"count", true}, {"errors", true}, {"median", true}, {"p95", true}}
	switch by {
	case "backend":
		return append(columns, column{"failed attempts", true}), func(s requestlog.Sum) []cell {
			return append(sumCells(s), failuresCell(s.FailedAttempts))
		}
	case "hour", "day":
		return append(columns, column{"4xx", true}, column{"cached", true}, column{"sent", true}), func(s requestlog.Sum) []cell {
			return append(sumCells(s), cell{text: formatCount(s.Classes[3])}, shareCell(s.CacheHits, s.Count), cell{text: humanize.Bytes(uint64(s.BytesOut))})
		}
	case "country":
		return append(columns[:2], column{"share", true}, column{name: "nearest pop"}, column{"distance", true}), func(s requestlog.Sum) []cell {
			return append(sumCells(s)[:2], shareCell(s.Count, total), cell{text: s.NearestPOP}, distanceCell(s))
		}
	}
	return columns, sumCells
}

// stepName returns the key of a sum as people read it.
func stepName(key, by string) string {
	start, err := time.Parse(time.RFC3339, key)
	switch {
	case err != nil:
	case by == "minute":
		return start.Local().Format("15:04")
	case by == "hour":
		return start.Local().Format("01-02 15:04")
	case by == "day":
		return start.Format("2006-01-02 Mon")
	}
	return key
}

func shareCell(part, total int64) cell {
	return cell{text: fmt.Sprintf("%.0f%%", 100*float64(part)/float64(max(total, 1)))}
}

func distanceCell(s requestlog.Sum) cell {
	if s.NearestPOP == "" {
		return cell{}
	}
	return cell{text: fmt.Sprint(s.Distance, "km")}
}
