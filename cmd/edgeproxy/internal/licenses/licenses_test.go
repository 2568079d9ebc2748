package licenses_test

import (
	"flag"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cmd/edgeproxy/internal/licenses"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

var update = flag.Bool("update", false, "write all.txt")

const remedy = "run: go generate ./cmd/edgeproxy/internal/licenses"

// releasedBuilds are those of release.sh. The Dockerfile, and package.sh without a C compiler, build for Linux without cgo.
var releasedBuilds = []string{
	"GOOS=linux GOARCH=amd64 CGO_ENABLED=1", "GOOS=linux GOARCH=arm64 CGO_ENABLED=1",
	"GOOS=linux GOARCH=amd64 CGO_ENABLED=0", "GOOS=linux GOARCH=arm64 CGO_ENABLED=0",
	"GOOS=darwin GOARCH=amd64 CGO_ENABLED=0", "GOOS=darwin GOARCH=arm64 CGO_ENABLED=0",
}

func TestTextCoversThisBuild(t *testing.T) {
	for _, c := range componentsOf(t, linkedPackages(t)) {
		_, rest, found := strings.Cut(licenses.Text, c.heading())
		if !found {
			t.Errorf("all.txt lacks %s; %s", c.name, remedy)
			continue
		}
		entry, _, _ := strings.Cut(rest, divider)
		for _, file := range c.files {
			// The start of the next file shows that the quote ends where the file does.
			const next = "\n--- "
			if !strings.Contains(entry+next, sharedTexts{}.quote(file, c.read(t, file))+next) {
				t.Errorf("all.txt lacks the current %s of %s; %s", file, c.name, remedy)
			}
		}
	}
}

// TestTextCoversAllReleasedBuilds downloads the modules of other builds, if they are not in the cache.
func TestTextCoversAllReleasedBuilds(t *testing.T) {
	needs.Slow(t)
	var packages []goPackage
	for _, build := range releasedBuilds {
		packages = append(packages, linkedPackages(t, strings.Fields(build)...)...)
	}
	components := componentsOf(t, packages)
	want := render(t, components)
	checkCopyrightLines(t, want, components)
	if *update {
		if err := os.WriteFile("all.txt", []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if licenses.Text != want {
		t.Errorf("all.txt is out of date; %s", remedy)
	}
}

func checkCopyrightLines(t *testing.T, text string, components []component) {
	copyright := regexp.MustCompile(`(?i)(copyright|©).*(\d{4}|\(c\)).*`)
	for _, c := range components {
		for _, file := range c.files {
			for _, line := range copyright.FindAllString(c.read(t, file), -1) {
				if !strings.Contains(text, strings.TrimSpace(line)) {
					t.Errorf("the line %q in %s of %s is lost", line, file, c.name)
				}
			}
		}
	}
}

func TestReleaseScriptHasNoOtherBuild(t *testing.T) {
	script := component{dir: repoRoot}.read(t, "deploy/package/release.sh")
	builds := regexp.MustCompile(`(?m)^(CGO_ENABLED=\d) .*build (\w+) (\w+)`).FindAllStringSubmatch(script, -1)
	if len(builds) == 0 {
		t.Fatal("found no build in release.sh")
	}
	for _, b := range builds {
		if build := "GOOS=" + b[2] + " GOARCH=" + b[3] + " " + b[1]; !slices.Contains(releasedBuilds, build) {
			t.Errorf("add %q to releasedBuilds, and %s", build, remedy)
		}
	}
}

func TestLongLicencesStandOnce(t *testing.T) {
	for _, words := range []string{"Grant of Patent License", "Distribution of Executable Form", "Version 2.1, February 1999"} {
		if n := strings.Count(licenses.Text, words); n != 1 {
			t.Errorf("all.txt has %q %d times, want once", words, n)
		}
	}
}

func TestOnlyTextsWithTheSameWordsShareALabel(t *testing.T) {
	shared := sharedTexts{}
	label := shared.add("BSD", "1. Neither the name of Ann")
	if got := shared.add("BSD", " * Neither the\n   name of Ann"); got != label {
		t.Errorf("another layout has the label %s, want %s", got, label)
	}
	if shared.add("BSD", "1. Neither the name of Bob") == label {
		t.Error("another name has the same label")
	}
}
