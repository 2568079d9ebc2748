package edgeproxy_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// alsoInEveryLanding are the tests that a plain .ci/run keeps beside those of the design.
var alsoInEveryLanding = []string{
	// The stored files of all releases.
	"TestReleased", "TestReleasedBackupRestores", "TestReleasedFileHasNoDifference", "TestReleasedExportBuildsAMesh",
	"TestReleasedFilesGiveTheSameAnswers", "TestReleasedVisitsAreRestored", "TestFileOfVersion1Opens", "TestWornMeshRecoversAndRollsBack",
	// The upgrade from the last release.
	"TestRollingUpgrade", "TestRollingUpgradeWithLeasesAndASleeper",
	// The three uses that the README shows.
	"TestJoinByASeedAddress", "TestComposeLab", "TestScaleOutGuide",
}

// TestPromisesAreTestedInEveryLanding: each test that the design names exists, and a plain .ci/run runs it.
func TestPromisesAreTestedInEveryLanding(t *testing.T) {
	design, err := os.ReadFile("docs/internals/design.md")
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, match := range regexp.MustCompile("`(Test\\w+)`").FindAllSubmatch(design, -1) {
		names = append(names, string(match[1]))
	}
	if len(names) == 0 {
		t.Fatal("design.md names no test")
	}
	leftOutIn := testsByName(t)
	for _, name := range append(names, alsoInEveryLanding...) {
		files, exists := leftOutIn[name]
		if !exists {
			t.Errorf("a plain .ci/run must run %s, but there is no such test", name)
		}
		for _, file := range files {
			t.Errorf("a plain .ci/run must run %s of %s: let it declare needs.Landing", name, file)
		}
	}
}

// testsByName returns the names of all tests. Each has the files in which a plain .ci/run leaves a test of that name out.
func testsByName(t *testing.T) map[string][]string {
	found := map[string][]string{}
	err := filepath.WalkDir(".", func(path string, _ os.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, "_test.go") {
			return err
		}
		source, err := os.ReadFile(path)
		for _, function := range strings.Split(string(source), "\nfunc Test")[1:] {
			suffix, rest, _ := strings.Cut(function, "(")
			body, _, _ := strings.Cut(rest, "\n}")
			name := "Test" + suffix
			files := found[name]
			if isLeftOut(path, body) {
				files = append(files, path)
			}
			found[name] = files
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}

// isLeftOut reports whether a test needs Landing to be in a plain .ci/run, and lacks it.
func isLeftOut(path, body string) bool {
	hasNeeds := strings.HasPrefix(path, "cluster-tests/") || strings.Contains(body, "needs.")
	for line := range strings.Lines(body) {
		if strings.Contains(line, "needs.Landing") && !strings.Contains(line, "needs.Variant") {
			return false
		}
	}
	return hasNeeds
}
