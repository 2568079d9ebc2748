package edgeproxy_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestPromisesAreTestedInEveryLanding: each test that the design names exists, and is not left to the variants.
func TestPromisesAreTestedInEveryLanding(t *testing.T) {
	design, err := os.ReadFile("docs/internals/design.md")
	if err != nil {
		t.Fatal(err)
	}
	named := regexp.MustCompile("`(Test\\w+)`").FindAllSubmatch(design, -1)
	if len(named) == 0 {
		t.Fatal("design.md names no test")
	}
	inLanding := testsWithoutVariants(t)
	for _, match := range named {
		if name := string(match[1]); !inLanding[name] {
			t.Errorf("design.md names %s, but a plain .ci/run has no such test", name)
		}
	}
}

// testsWithoutVariants returns the names of the tests that do not begin by declaring needs.Variant.
func testsWithoutVariants(t *testing.T) map[string]bool {
	firstLines := regexp.MustCompile(`\nfunc (Test\w+)\(.*\n(.*)`)
	found := map[string]bool{}
	err := filepath.WalkDir(".", func(path string, _ os.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, "_test.go") {
			return err
		}
		source, err := os.ReadFile(path)
		for _, match := range firstLines.FindAllStringSubmatch(string(source), -1) {
			if !strings.Contains(match[2], "needs.Variant") {
				found[match[1]] = true
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}
