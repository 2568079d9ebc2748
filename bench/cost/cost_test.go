//go:build linux

package main

import (
	"strings"
	"testing"
)

func TestInvalidArguments(t *testing.T) {
	for args, want := range map[string]string{
		"":                 "want mesh, table or aged",
		"mesh -json":       "want mesh, table or aged",
		"-pops 3,1 mesh":   `-pops "1"`,
		"-rounds 0 mesh":   "-rounds 0",
		"-changes x mesh":  `-changes "x"`,
		"-ended 1 aged":    "-ended 1",
		"-rows 100 table":  "-rows 100",
		"-idle 0s mesh":    "-idle 0s",
		"-window 0s table": "-window 0s",
	} {
		if _, err := parseFlags(strings.Fields(args)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %s", args, err, want)
		}
	}
}

// TestOverwrittenChangeCounts: a watcher may get only the later of two changes of a backend.
func TestOverwrittenChangeCounts(t *testing.T) {
	c, seen := &changes{all: make([]change, 2*fewBackends)}, map[int]bool{}
	c.note(-1, seen) // the weight before the first change
	c.note(fewBackends+7, seen)
	if len(seen) != 2 || c.all[7].inForce.IsZero() || !c.all[8].inForce.IsZero() {
		t.Errorf("seen %v, want 7 and %d", seen, fewBackends+7)
	}
}
