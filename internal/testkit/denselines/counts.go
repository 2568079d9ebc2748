package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// counts has the allowed number of dense lines, by the directory of a package. A missing package may have none.
type counts map[string]int

// parseCounts reads the text that counts.String returns.
func parseCounts(text string) (counts, error) {
	c := counts{}
	for line := range strings.Lines(text) {
		if strings.HasPrefix(line, "#") || strings.TrimSpace(line) == "" {
			continue
		}
		var dir string
		var n int
		if _, err := fmt.Sscan(line, &dir, &n); err != nil {
			return nil, fmt.Errorf("%q is not a directory and a number", strings.TrimSpace(line))
		}
		c[dir] = n
	}
	return c, nil
}

func (c counts) String() string {
	text := "# Dense lines in each package. A count may only fall: see internal/testkit/denselines.\n"
	for _, dir := range slices.Sorted(maps.Keys(c)) {
		text += fmt.Sprintln(dir, c[dir])
	}
	return text
}

// loweredTo returns the counts with each one at most the number of found lines.
func (c counts) loweredTo(found findings) counts {
	lowered := counts{}
	for dir, n := range c {
		if len(found[dir]) > 0 {
			lowered[dir] = min(n, len(found[dir]))
		}
	}
	return lowered
}

// compare returns a message for each package whose count differs. One that is too high would leave room for new lines.
func (c counts) compare(found findings) (faults []string) {
	dirs := slices.AppendSeq(slices.Collect(maps.Keys(c)), maps.Keys(found))
	slices.Sort(dirs)
	for _, dir := range slices.Compact(dirs) {
		switch lines := found[dir]; {
		case len(lines) > c[dir]:
			faults = append(faults, fmt.Sprintf("%s has %d dense lines, and may have %d. Rewrite the new ones among these:\n  %s",
				dir, len(lines), c[dir], strings.Join(lines, "\n  ")))
		case len(lines) < c[dir]:
			faults = append(faults, fmt.Sprintf("%s has only %d dense lines of %d left. Keep that gain: go run ./internal/testkit/denselines -lower",
				dir, len(lines), c[dir]))
		}
	}
	return faults
}
