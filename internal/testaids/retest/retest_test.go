package main

import (
	"bufio"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// played returns the results of events, written as "action package test output".
func played(t *testing.T, out *strings.Builder, events ...string) *results {
	t.Helper()
	var lines strings.Builder
	for _, e := range events {
		f := strings.SplitN(e, " ", 4)
		fmt.Fprintf(&lines, `{"Action":%q,"Package":%q,"Test":%q,"Output":%q}`+"\n", f[0], modulePath+f[1], f[2], f[3])
	}
	r := newResults(out)
	if err := r.read(bufio.NewReader(strings.NewReader(lines.String()))); err != nil {
		t.Fatal(err)
	}
	return r
}

func testRules(t *testing.T, known string) *rules {
	t.Helper()
	var r rules
	if err := r.parseNever("never", "# rows\ncrdt|crdt/sqlite .*\nproxy Test(Relay|Drain.*)\n"); err != nil {
		t.Fatal(err)
	}
	if err := r.parseKnown("known", known); err != nil {
		t.Fatal(err)
	}
	return &r
}

func TestFaults(t *testing.T) {
	for name, c := range map[string]struct {
		events []string
		fault  string // in the line about it; empty: the tests may be repeated
	}{
		"an ordinary test":        {[]string{"fail proxy TestSlow ", "fail proxy  "}, ""},
		"a test that is named":    {[]string{"fail proxy TestDrainDeadline ", "fail proxy  "}, "never-repeated"},
		"its subtest":             {[]string{"fail proxy TestRelay/tcp ", "fail proxy TestRelay ", "fail proxy  "}, "never-repeated"},
		"a package that is":       {[]string{"fail crdt/sqlite TestX ", "fail crdt/sqlite  "}, "never-repeated"},
		"one of a similar name":   {[]string{"fail node/crdt TestX ", "fail node/crdt  "}, ""},
		"a race":                  {[]string{"output proxy TestSlow WARNING: DATA RACE", "fail proxy TestSlow ", "fail proxy  "}, "DATA RACE"},
		"a race beside a test":    {[]string{"fail proxy TestSlow ", "output proxy  WARNING: DATA RACE", "fail proxy  "}, "DATA RACE"},
		"a panic":                 {[]string{"output proxy TestSlow panic: nil map", "fail proxy TestSlow ", "fail proxy  "}, "panic"},
		"a time-out":              {[]string{"output proxy  panic: test timed out after 10m0s", "fail proxy  "}, "panic"},
		"a package without tests": {[]string{"output proxy  goroutines left behind", "fail proxy  "}, "no test of it"},
	} {
		var out strings.Builder
		r := played(t, &out, c.events...)
		if r.ok() {
			t.Errorf("%s: no failure", name)
		}
		faults := strings.Join(r.finalFailures(testRules(t, "")), "\n")
		if (faults == "") != (c.fault == "") || !strings.Contains(faults, c.fault) {
			t.Errorf("%s: faults %q, want %q", name, faults, c.fault)
		}
	}
}

// TestOutputOfTimeout: go test says of no test that it failed, and its output holds the reason.
func TestOutputOfTimeout(t *testing.T) {
	var out strings.Builder
	r := played(t, &out, "output a TestHangs panic: test timed out after 10m0s\n", "output a  FAIL\ta\t600s\n", "fail a  ")
	if !strings.HasPrefix(out.String(), "panic: test timed out") || len(r.finalFailures(testRules(t, ""))) != 1 {
		t.Errorf("printed %q, faults %q", out.String(), r.finalFailures(testRules(t, "")))
	}
}

func TestOutput(t *testing.T) {
	var out strings.Builder
	r := played(t, &out,
		"output a TestGood === RUN   TestGood\n", "output a TestGood of no interest\n", "pass a TestGood ", "skip a TestSkipped ",
		"output a  PASS\n", "output a  ok  \ta\t0.1s\n", "pass a  ",
		"output b TestBad/x === RUN   TestBad/x\n", "output b TestBad/x the reason\n", "fail b TestBad/x ", "fail b TestBad ",
		"output b  FAIL\tb\t0.1s\n", "fail b  ")
	if got, want := out.String(), "ok  \ta\t0.1s\nthe reason\nFAIL\tb\t0.1s\n"; got != want {
		t.Errorf("printed %q, want %q", got, want)
	}
	if f := r.failedTests(); len(f) != 1 || f[0].test != "TestBad/x" {
		t.Errorf("to be repeated: %+v, want TestBad/x alone", f)
	}
	if got, want := r.counts(), "1 passed, 2 failed, 1 skipped"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestRepeatArgs(t *testing.T) {
	got := repeatArgs([]string{"-race", "-run=Test", "-count=5", "./...", "-minutes=1"}, failure{pkg: "p", test: "TestA/b.c"})
	if want := []string{"p", "-count=1", `-run=^TestA$/^b\.c$`, "-race", "-minutes=1"}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestDescribe(t *testing.T) {
	r := testRules(t, "2026-12-01 proxy TestSlow a port is taken\n")
	for _, c := range []struct{ pkg, test, want string }{
		{"proxy", "TestSlow/x", "  proxy TestSlow/x, seed 12: known since 2026-12-01: a port is taken"},
		{"proxy", "TestOther", "  proxy TestOther, seed 12: not in .ci/known-failures: look for the cause"},
	} {
		if got := r.describe(failure{modulePath + c.pkg, c.test, "x\nseed 12; y"}); got != c.want {
			t.Errorf("%q, want %q", got, c.want)
		}
	}
	if err := new(rules).parseKnown("known", strings.Repeat("2026-12-01 proxy TestSlow why\n", maxKnown+1)); err == nil {
		t.Error("more known failures than allowed are accepted")
	}
}

// TestRulesOfThisRepository reads the files, and looks for names in them that
// no test has any more.
func TestRulesOfThisRepository(t *testing.T) {
	const root = "../../../"
	r, err := readRules(root+neverFile, root+knownFile)
	if err != nil {
		t.Fatal(err)
	}
	out, err := exec.Command("git", "-C", root, "grep", "-hoE", "^func (Test|Fuzz)[A-Za-z0-9_]+", "--", "*_test.go").Output()
	if err != nil {
		t.Skip("needs a checkout: ", err)
	}
	names := strings.Fields(strings.ReplaceAll(string(out), "func ", ""))
	for _, p := range r.never {
		if !slices.ContainsFunc(names, p.test.MatchString) {
			t.Errorf("%s: no test matches %s", neverFile, p.test)
		}
	}
	for _, k := range r.known {
		if !slices.Contains(names, k.test) {
			t.Errorf("%s: there is no test %s", knownFile, k.test)
		}
	}
}
