package harness

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
)

// ExpectOutput runs a command that must succeed, and looks for words in what it prints.
func ExpectOutput(t *testing.T, p *POP, command string, words ...string) (stderr string) {
	t.Helper()
	code, stdout, stderr := p.Run(t, strings.Fields(command)...)
	for _, word := range words {
		if code != 0 || !strings.Contains(stdout+stderr, word) {
			t.Errorf("%s: exit code %d, want %q in\n%s%s", command, code, word, stdout, stderr)
		}
	}
	return stderr
}

// ExpectExit runs a command with --json, checks its exit code and the words of its stderr, and returns that.
func ExpectExit(t *testing.T, p *POP, command string, want int, words ...string) string {
	t.Helper()
	code, out, errs := p.Run(t, strings.Fields(command+" --json")...)
	_, reasons, _ := strings.Cut(errs, " POPs:\n")
	for line := range strings.SplitSeq(reasons, "\n") {
		if len(line) > 80 {
			t.Errorf("%s prints more than 80 columns: %s", command, line)
		}
	}
	errs = strings.ReplaceAll(errs, "\nedgeproxy:     ", " ")
	if code != want || !ContainsAll(errs, words) || want != 2 && !json.Valid([]byte(out)) {
		t.Errorf("%s exits with %d, prints %q and says %q; want %d, JSON and %q", command, code, out, errs, want, words)
	}
	return errs
}

// AwaitReason repeats a command with --wait until it fails with the reason.
func AwaitReason(t *testing.T, p *POP, command, reason string) {
	t.Helper()
	p.WaitFor(t, func() error {
		if code, _, errs := p.Run(t, strings.Fields(command+" --wait 1s")...); code != 1 || !strings.Contains(errs, reason) {
			return fmt.Errorf("%s exits with %d and says %q, want 1 and %q", command, code, errs, reason)
		}
		return nil
	})
}

func ExpectWords(t *testing.T, text string, words ...string) {
	t.Helper()
	if !ContainsAll(text, words) {
		t.Errorf("want %q in:\n%s", words, text)
	}
}

// WaitForWarning waits until the status of p has a warning with these words, or until it has none.
func WaitForWarning(t *testing.T, p *POP, want bool, words ...string) {
	t.Helper()
	Eventually(t, WaitTimeout, func() error { return checkWarnings(p.Status(t).Warnings, want, words) })
}

// WaitForAdvice is WaitForWarning for the warnings that status lists as advice.
func WaitForAdvice(t *testing.T, p *POP, want bool, words ...string) {
	t.Helper()
	Eventually(t, WaitTimeout, func() error { return checkWarnings(p.Status(t).Advice, want, words) })
}

func checkWarnings(all []api.Warning, want bool, words []string) error {
	if slices.ContainsFunc(all, func(w api.Warning) bool { return ContainsAll(w.String(), words) }) != want {
		return fmt.Errorf("a warning with %q: want %v, there are %v", words, want, all)
	}
	return nil
}

// MustRunAt is POP.MustRun for a formatted command line whose arguments have no spaces.
func MustRunAt(t *testing.T, p *POP, line string, args ...any) {
	t.Helper()
	p.MustRun(t, strings.Fields(fmt.Sprintf(line, args...))...)
}
