package lab

import (
	"math"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// unfold joins each verdict with its detail, and leaves one space between words.
func unfold(text string) string { return regexp.MustCompile(`\n {8}| +`).ReplaceAllString(text, " ") }

func checkWidth(t *testing.T, r *Report) {
	t.Helper()
	for line := range strings.SplitSeq(r.Table()+r.Verdicts(), "\n") {
		if len(line) > 80 {
			t.Errorf("%d columns: %s", len(line), line)
		}
	}
}

func TestReportFits80Columns(t *testing.T) {
	detail := strings.Repeat("a long detail ", 20) + "ends"
	r := &Report{
		Seed:       math.MaxUint64,
		POPs:       slices.Repeat([]POP{{Name: "pop-us-sjc", Connections: 123456}}, maxPOPs),
		Backends:   []Backend{{ID: "near", Region: "us-sjc"}, {ID: "far", Region: "eu"}},
		Clients:    slices.Repeat([]Client{{Region: "us", Connections: 4, Backends: map[string]int{"near": 3, "far": 1}}}, 7),
		Invariants: []Invariant{{Name: "a check", Detail: detail}},
		tickets:    &Backend{ID: rushBackend, State: "up", Weight: 1, Load: 13, Peak: 23, HardLimit: 24},
	}
	checkWidth(t, r)
	for _, want := range []string{"\nus 7 28 75 %\n", "tickets up 1 13 peak 23, hard limit 24", "FAIL a check (" + detail + ")"} {
		if text := unfold(r.Table() + r.Verdicts()); !strings.Contains(text, want) {
			t.Errorf("want %q in:\n%s", want, text)
		}
	}
}

func TestLongPathStaysOnOneLine(t *testing.T) {
	const tmp, file = "/var/folders/zz/zyxvpxvq6csfxvn_n0000000000000/T/", "edgeproxy-lab-1234567890/pop-sa/routing.db"
	t.Setenv("TMPDIR", tmp)
	r := &Report{pageURL: "http://127.0.0.1:54321", dbPath: tmp + file}
	if checkWidth(t, r); !strings.Contains(r.Table(), "$TMPDIR/"+file) {
		t.Error(r.Table())
	}
}
