package main

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
)

func TestSummaryCutsNoOutage(t *testing.T) {
	outages := slices.Repeat([]api.Warning{{Text: "down", Severity: api.Outage}}, maxWarnings+2)
	text := summary(api.Status{Started: time.Now(), Warnings: append(outages, api.Warning{Text: "clock", Severity: api.Risk})})
	if strings.Count(text, "down") != len(outages) || !strings.Contains(text, "and 1 more") {
		t.Error(text)
	}
}

func TestSummaryShowsAGroupAsOneWarning(t *testing.T) {
	all := []api.Warning{{Text: "effect", Command: "list", Group: "web"}, {Text: "clock"}, {Text: "cause", Command: "undo\nlist", Group: "web"}}
	if text := summary(api.Status{Started: time.Now(), Warnings: all}); text != "2 warnings:\n  effect\n    cause\n    list\n    undo\n  clock\n\n" {
		t.Error(text)
	}
}

func TestAdviceStandsBelowAllIsWell(t *testing.T) {
	text := summary(api.Status{Started: time.Now(), Backends: api.BackendCounts{Total: 1}, Advice: []api.Warning{{Text: "a hint"}}})
	if !strings.HasPrefix(text, "All is well") || !strings.Contains(text, "\n\nAdvice:\n  a hint\n") {
		t.Error(text)
	}
}

func TestFailOnIncludesWorseWarnings(t *testing.T) {
	for severity, want := range map[string][3]int{api.Outage: {0, 3, 3}, api.Risk: {0, 0, 3}, api.Advice: {}} {
		for i, failOn := range []string{"", api.Outage, api.Risk} {
			if got := exitCode(checkWarnings([]api.Warning{{Severity: severity}}, failOn)); got != want[i] {
				t.Errorf("--fail-on %q with severity %q: exit code %d", failOn, severity, got)
			}
		}
	}
}

func TestHeadlineCountsFullBackendsAsUp(t *testing.T) {
	if got := headline(api.Status{Backends: api.BackendCounts{Total: 6, Up: 3, Full: 2}}); !strings.Contains(got, "5 backends up") {
		t.Error(got)
	}
}

func TestSilentPOPComesBeforeItsEffectsAndRanksAsTheWorstOfThem(t *testing.T) {
	all := []api.Warning{
		{Text: "blog", Group: "blog", Cause: "eu"}, {Text: "shop fails", Group: "shop"}, {Text: "clock"},
		{Text: "POP eu", Help: "pop-does-not-answer", Cause: "eu"}, {Text: "shop-1", Group: "shop", Cause: "eu"},
	}
	const want = "3 warnings:\n  POP eu\n    blog\n    shop-1\n    see troubleshooting.md#pop-does-not-answer\n  shop fails\n  clock\n\n"
	if text := summary(api.Status{Started: time.Now(), Warnings: all}); text != want {
		t.Error(text)
	}
}
