package main

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/cputime"
)

// cpuTimes has the CPU time of one test, or of several, by kind.
type cpuTimes map[cputime.Kind]time.Duration

func (c cpuTimes) total() (sum time.Duration) {
	for _, d := range c {
		sum += d
	}
	return sum
}

// row returns a line of the table.
func (c cpuTimes) row(name string) string {
	text := fmt.Sprintf("%9.1f", c.total().Seconds())
	for _, kind := range cputime.Kinds {
		text += fmt.Sprintf("%9.1f", c[kind].Seconds())
	}
	return text + "  " + name + "\n"
}

// cpuTable has the CPU time of the tests of whole POPs.
type cpuTable map[testID]cpuTimes

// addLine adds a line of a package's output, and reports whether it was one of package cputime.
func (c cpuTable) addLine(pkg, line string) bool {
	use, d, ok := cputime.ParseLine(line)
	if !ok {
		return false
	}
	id := testID{pkg, use.Test}
	if c[id] == nil {
		c[id] = cpuTimes{}
	}
	c[id][use.Kind] += d
	return true
}

// String returns a line for each test, the most costly last, and one with the sums. It returns "" if there is no test.
func (c cpuTable) String() string {
	if len(c) == 0 {
		return ""
	}
	text := fmt.Sprintf("\nSeconds of CPU time, without containers:\n%9s", "all")
	for _, kind := range cputime.Kinds {
		text += fmt.Sprintf("%9s", kind)
	}
	text += "\n"
	sums := cpuTimes{}
	byTotal := func(a, b testID) int { return cmp.Compare(c[a].total(), c[b].total()) }
	for _, id := range slices.SortedFunc(maps.Keys(c), byTotal) {
		text += c[id].row(id.String())
		for kind, d := range c[id] {
			sums[kind] += d
		}
	}
	return text + sums.row("all tests")
}
