package harness

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const scenariosDir = "cluster-tests/testdata/scenarios"

// Scenario is a file of testdata/scenarios.
type Scenario struct {
	Name  string
	steps []Step
}

// Scenarios returns the scenarios whose names match a pattern such as "*". The test ends if there is none.
func Scenarios(t testing.TB, pattern string) (all []Scenario) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(RepoRoot, scenariosDir, pattern+".txt"))
	if len(files) == 0 {
		t.Fatalf("no scenario %s: %v", pattern, err)
	}
	for _, file := range files {
		name := filepath.Base(file)
		steps, err := ParseScript(RepoFile(t, filepath.Join(scenariosDir, name)))
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		all = append(all, Scenario{strings.TrimSuffix(name, ".txt"), steps})
	}
	return all
}

// Needs reports whether the scenario needs this fault.
func (c Scenario) Needs(fault string) bool {
	return slices.ContainsFunc(c.steps, func(s Step) bool { return s.Words[0] == "needs" && slices.Contains(s.Words, fault) })
}

// Play plays the scenario on a new stage.
func (c Scenario) Play(t testing.TB, on Substrate, seed uint64) {
	t.Helper()
	NewStage(t, on, seed).Play(c.Name+".txt", c.steps)
}
