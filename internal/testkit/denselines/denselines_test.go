package main

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

func TestFindsExactlyTheMarkedLines(t *testing.T) {
	needs.Slow(t)
	const dir = "internal/testkit/denselines/testdata/sample"
	source, err := os.ReadFile("testdata/sample/sample.go")
	if err != nil {
		t.Fatal(err)
	}
	var want, got []string
	for i, line := range strings.Split(string(source), "\n") {
		if strings.HasSuffix(line, "// dense") {
			want = append(want, fmt.Sprintf("%s/sample.go:%d", dir, i+1))
		}
	}
	found, err := findIn("./testdata/sample")
	if err != nil {
		t.Fatal(err)
	}
	for _, line := range found[dir] {
		place, _, _ := strings.Cut(line, ": ")
		got = append(got, place)
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestCountMayOnlyFall(t *testing.T) {
	allowed, err := parseCounts(counts{"same": 1, "more": 1, "fewer": 2, "gone": 1}.String())
	if err != nil {
		t.Fatal(err)
	}
	found := findings{"same": {"a"}, "more": {"b", "c"}, "fewer": {"d"}, "new": {"e"}}
	expectFaults := func(c counts, want ...string) {
		t.Helper()
		if got := c.compare(found); !slices.EqualFunc(got, want, strings.HasPrefix) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	expectFaults(allowed, "fewer has only 1", "gone has only 0", "more has 2 dense lines, and may have 1", "new has 1 dense lines, and may have 0")

	lowered := allowed.loweredTo(found)
	if want := (counts{"same": 1, "more": 1, "fewer": 1}); !maps.Equal(lowered, want) {
		t.Errorf("lowered to %v, want %v", lowered, want)
	}
	expectFaults(lowered, "more has 2", "new has 1")
}
