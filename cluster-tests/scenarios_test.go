package clustertests

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"golang.org/x/sync/errgroup"
)

const scenariosAtOnce = 6

// TestScenarios plays testdata/scenarios/*.txt as processes on loopback and, if EDGEPROXY_TEST
// names them, in network namespaces (netns) and in containers (lab). The scenarios are the same
// everywhere. One that needs a fault which cannot be played there is skipped, and says why.
func TestScenarios(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("testdata/scenarios/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatalf("no scenarios: %v", err)
	}
	t.Run("loopback", func(t *testing.T) {
		t.Parallel()
		playAll(t, files, scenariosAtOnce, func(t testing.TB, seed uint64, needs []string) harness.Substrate {
			return harness.NewLoopback(t, seed, slices.Contains(needs, "disk"))
		})
	})
	for _, kind := range []string{"netns", "lab"} {
		if harness.IsKindEnabled(kind) {
			t.Run(kind, func(t *testing.T) { playOn(t, kind, files) })
		}
	}
}

// playAll plays the scenarios, up to atOnce of them at the same time. They do not call t.Parallel:
// parallel subtests start after all other tests, so the last minute would be spent on them alone.
func playAll(t *testing.T, files []string, atOnce int, on func(t testing.TB, seed uint64, needs []string) harness.Substrate) {
	var playing errgroup.Group
	playing.SetLimit(atOnce)
	for _, file := range files {
		playing.Go(func() error {
			t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) { playFile(t, file, on) })
			return nil
		})
	}
	_ = playing.Wait()
}

func playFile(t *testing.T, file string, on func(t testing.TB, seed uint64, needs []string) harness.Substrate) {
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	steps, err := harness.ParseScript(string(text))
	if err != nil {
		t.Fatalf("%s: %v", file, err)
	}
	seed := harness.SeedOf(t)
	harness.NewStage(t, on(t, seed, needsOf(steps)), seed).Play(filepath.Base(file), steps)
}

// needsOf returns the faults that a scenario needs.
func needsOf(steps []harness.Step) (faults []string) {
	for _, s := range steps {
		if s.Words[0] == "needs" {
			faults = append(faults, s.Words[1:]...)
		}
	}
	return faults
}
