package harness

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// GuideStep is one command of a page.
type GuideStep struct {
	Place, Machine, Command string
	Output                  []string
}

var promptLine = regexp.MustCompile(`^(\w*)\$ (.*)`)

// ReadSteps returns the commands in one section of a page, or in all if section is "".
func ReadSteps(t *testing.T, page, section string) (steps []GuideStep) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(RepoRoot, "docs", page))
	if err != nil {
		t.Fatal(err)
	}
	var heading, fence string
	for i, line := range strings.Split(string(text), "\n") {
		line = strings.TrimSpace(line)
		place, prompt := fmt.Sprintf("docs/%s:%d", page, i+1), promptLine.FindStringSubmatch(line)
		switch {
		case fence == "" && strings.HasPrefix(line, "```"):
			fence = line
		case line == "```":
			fence = ""
		case fence == "" && strings.HasPrefix(line, "## "):
			heading = line[len("## "):]
		case fence != "```console" || section != "" && heading != section:
		case prompt != nil:
			steps = append(steps, GuideStep{Place: place, Machine: cmp.Or(prompt[1], "eu"), Command: prompt[2]})
		case len(steps) == 0:
			t.Fatalf("%s: output without a command", place)
		case strings.HasSuffix(steps[len(steps)-1].Command, `\`):
			steps[len(steps)-1].Command += "\n" + line
		default:
			steps[len(steps)-1].Output = append(steps[len(steps)-1].Output, line)
		}
	}
	if len(steps) == 0 {
		t.Fatalf("docs/%s has no commands in a console block", page)
	}
	return steps
}

// ReadBlock returns the first block of a language on a page.
func ReadBlock(t *testing.T, page, language string) string {
	t.Helper()
	_, rest, found := strings.Cut(RepoFile(t, "docs/"+page), "```"+language+"\n")
	if !found {
		t.Fatalf("%s has no block of %s", page, language)
	}
	block, _, _ := strings.Cut(rest, "```")
	return block
}

var (
	anyText    = regexp.MustCompile(` ?(\\\.\\\.\\\.|…) ?`) // in a quoted pattern
	whiteSpace = regexp.MustCompile(`\s+`)
)

// CheckOutput returns an error unless out has each of the lines, in which "..." and "…" match any text.
func CheckOutput(out string, lines []string) error {
	for _, line := range lines {
		pattern := anyText.ReplaceAllString(regexp.QuoteMeta(whiteSpace.ReplaceAllString(line, " ")), ".*")
		if !regexp.MustCompile(`(^| )` + pattern + `( |$)`).MatchString(whiteSpace.ReplaceAllString(out, " ")) {
			return fmt.Errorf("the output lacks %q:\n%s", line, out)
		}
	}
	return nil
}

var warningLine = regexp.MustCompile(`(?m)^(edgeproxy: )?warning: .*`)

// CheckWarnings returns an error if out has a warning of edgeproxy that the page does not show for this step.
// A caller must not repeat the step after such an error, because a command warns only of what is new.
func (s GuideStep) CheckWarnings(out string) error {
	for _, warning := range warningLine.FindAllString(out, -1) {
		shows := func(line string) bool {
			matchesAll := CheckOutput("edgeproxy: warning: #", []string{line}) == nil
			return strings.Contains(line, "warning: ") && !matchesAll && CheckOutput(warning, []string{line}) == nil
		}
		if !slices.ContainsFunc(s.Output, shows) {
			return fmt.Errorf("%s: the page does not show this warning:\n%s", s.Place, warning)
		}
	}
	return nil
}
