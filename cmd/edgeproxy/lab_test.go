package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cmd/edgeproxy/internal/lab"
)

func TestLabScreenCutsNoLineOff(t *testing.T) {
	report := &lab.Report{POPs: []lab.POP{{Name: "pop-sa"}, {Name: "pop-us", Cut: true}}}
	for i := range 9 {
		report.Backends = append(report.Backends, lab.Backend{ID: fmt.Sprint("us-sjc-node-", i), State: "draining"})
	}
	for _, region := range []string{"sa", "us", "eu", "ap", "af"} {
		report.Clients = append(report.Clients, lab.Client{Region: region, Backends: map[string]int{"us-sjc-node-8": 12345}})
	}
	events := strings.Repeat("  1.00s  an older event\n", 7) + "  2.00s  ok: " + strings.Repeat("a long event ", 12) + "(its result)\n"
	for _, size := range [][2]int{{80, 24}, {60, 40}, {200, 60}} {
		width, height := size[0], size[1]
		lines := layOutLab(*report, events, keyHelp, width, height)
		for _, line := range lines {
			if len(line) > width || len(lines) > height {
				t.Errorf("%d x %d: %d lines, with %q", width, height, len(lines), line)
			}
		}
		words := strings.Join(strings.Fields(strings.Join(lines, " ")), " ")
		for _, want := range []string{"us-sjc-node-8 draining 0 0 12345 12345 12345 12345 12345", "(its result)", "p POP cut off", "q quit"} {
			if !strings.Contains(words, want) {
				t.Errorf("%d x %d: want %q in %q", width, height, want, lines)
			}
		}
	}
	layOutLab(*report, events, keyHelp, 1, 1) // must not panic
}

func TestLabLogBeginsWithAWholeEvent(t *testing.T) {
	for words := range 100 {
		events := strings.Repeat("  1.00s  "+strings.Repeat("word ", words)+"\n", 8)
		for height := 12; height < 30; height++ {
			lines := layOutLab(lab.Report{}, events, keyHelp, 80, height)
			before, _, found := strings.Cut(strings.Join(lines, "\n"), "1.00s")
			if !found || strings.Contains(before, "word") || len(lines) > height {
				t.Fatalf("events of %d words on %d lines: %q", words, height, lines)
			}
		}
	}
}

func TestSmallLabScreenKeepsTheDeadBackend(t *testing.T) {
	report := lab.Report{Backends: slices.Repeat([]lab.Backend{{ID: "alive", State: "up"}}, 30)}
	report.Backends[28] = lab.Backend{ID: "killed", State: "dead"}
	shown := strings.Join(layOutLab(report, "", keyHelp, 80, 24), "\n")
	note := fmt.Sprintf("and %d more backends", 29-strings.Count(shown, "alive"))
	if !strings.Contains(shown, "killed") || !strings.Contains(shown, note) {
		t.Errorf("want the dead backend and %q in:\n%s", note, shown)
	}
}

func TestLabReportIsFoldedOnlyOnATerminal(t *testing.T) {
	report := &lab.Report{Invariants: []lab.Invariant{{Name: strings.Repeat("a long name ", 12), OK: true, Detail: "its result"}}}
	piped, shown := (&labRun{}).reportText(report), (&labRun{screen: &screen{}}).reportText(report) // of unknown size, so 80 columns
	if !strings.Contains(piped, report.Invariants[0].Name) {
		t.Errorf("a pipe does not get the whole line:\n%s", piped)
	}
	isTooWide := func(line string) bool { return len(line) > textWidth }
	if slices.ContainsFunc(strings.Split(shown, "\n"), isTooWide) || !slices.Equal(strings.Fields(shown), strings.Fields(piped)) {
		t.Errorf("a terminal does not get the same words within %d columns:\n%s", textWidth, shown)
	}
}

func TestFailedLabEndsWithItsVerdict(t *testing.T) {
	report := &lab.Report{Invariants: []lab.Invariant{{OK: true}, {}, {OK: true}}, NotPlayed: []string{"cut"}, Interrupted: true}
	for name, terminal := range map[string]*screen{"pipe": nil, "terminal": {}} {
		var out strings.Builder
		err := (&labRun{cli: &cli{stdout: &out}, screen: terminal}).finish(report)
		if !strings.HasSuffix(out.String(), "\n2 of 3 checks passed\n") || !strings.Contains(fmt.Sprint(err), "only 2 of 3 checks passed") {
			t.Errorf("%s: %v, after:\n%s", name, err, &out)
		}
	}
}
