package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// releasedDir has a file for each kind of thing that users rely on, with a line
// for each thing.
const releasedDir = "testdata/released"

// surface is all that this build offers of one kind.
type surface struct {
	file  string
	lines []string
	has   func(line string) bool   // reports whether a released line still holds; nil: lines has it
	same  func(line string) string // rewrites lines that mean the same to one text; nil: as they are

}

// TestReleased fails where something that a release offered is gone or different,
// and where something new is not written down yet. -update adds new names, and never removes a line.
//
// To rename something, document only the new name. A command keeps the other one in Aliases, and a flag hides it.
// For a route, JSON key, metric or column, serve both. A line may go only with an entry in CHANGELOG.md.
func TestReleased(t *testing.T) {
	t.Parallel()
	pop := startPOP(t)
	for kind, list := range map[string]func(*testing.T) surface{
		"commands":  commandSurface,
		"variables": variableSurface,
		"settings":  settingSurface,
		"routes":    pop.routes,
		"metrics":   pop.metrics,
		"json":      pop.json,
		"tables":    pop.tables,
	} {
		t.Run(kind, func(t *testing.T) { list(t).compare(t) })
	}
}

// compare reports every difference to the released lines. With -update it adds
// the new ones; it never removes a line.
func (s surface) compare(t *testing.T) {
	t.Helper()
	path := filepath.Join(releasedDir, s.file)
	released := readLines(t, path)
	gone, added := s.differences(released)
	if len(gone) > 0 {
		t.Errorf("a release has this, and users rely on it, but it is gone or different:\n  %s\n"+
			"Bring it back beside what is new (the comment of TestReleased shows how to rename), or remove its line from cmd/edgeproxy/testdata/released/%s and name it in CHANGELOG.md.",
			strings.Join(gone, "\n  "), s.file)
	}
	if len(added) > 0 && *update {
		writeLines(t, path, append(released, added...))
	} else if len(added) > 0 {
		t.Errorf("this is new:\n  %s\nIf it is to be kept from now on, write it down with: go test -run TestReleased ./cmd/edgeproxy -update",
			strings.Join(added, "\n  "))
	}
}

// differences returns the released lines that do not hold any more, and the
// lines that are not among the released ones.
func (s surface) differences(released []string) (gone, added []string) {
	offered, known := s.meanings(s.lines), s.meanings(released)
	for _, line := range released {
		if s.has != nil && !s.has(line) || s.has == nil && !offered[s.meaning(line)] {
			gone = append(gone, line)
		}
	}
	for _, line := range slices.Sorted(slices.Values(s.lines)) {
		if !known[s.meaning(line)] {
			added = append(added, line)
		}
	}
	return gone, added
}

func (s surface) meaning(line string) string {
	if s.same == nil {
		return line
	}
	return s.same(line)
}

func (s surface) meanings(lines []string) map[string]bool {
	all := map[string]bool{}
	for _, line := range lines {
		all[s.meaning(line)] = true
	}
	return all
}

func readLines(t *testing.T, path string) []string {
	t.Helper()
	body, err := os.ReadFile(path)
	if err != nil && !(*update && os.IsNotExist(err)) {
		t.Fatal(err)
	}
	return strings.FieldsFunc(string(body), func(r rune) bool { return r == '\n' })
}

func writeLines(t *testing.T, path string, lines []string) {
	t.Helper()
	slices.Sort(lines)
	if err := os.WriteFile(path, []byte(strings.Join(slices.Compact(lines), "\n")+"\n"), 0o644); err != nil {
		t.Fatal(err)
	}
}
