package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
)

// event is a line of go test -json; see go doc test2json.
type event struct{ Action, Package, Test, Output string }

// failure is a failed test or subtest, or with test "" a package that failed
// without one.
type failure struct{ pkg, test, output string }

// results are the results of one run of go test.
type results struct {
	out             io.Writer
	passed, skipped int
	failures        []failure
	output          map[[2]string]*strings.Builder // by package and test, while they run
}

func newResults(out io.Writer) *results {
	return &results{out: out, output: map[[2]string]*strings.Builder{}}
}

// read adds the events of in until its end. It prints lines that are no events, such as the
// output of a tool that go runs.
func (r *results) read(in *bufio.Reader) error {
	for {
		line, err := in.ReadString('\n')
		var e event
		if json.Unmarshal([]byte(line), &e) == nil && e.Action != "" {
			r.add(e)
		} else {
			fmt.Fprint(r.out, line)
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

func (r *results) add(e event) {
	key := [2]string{e.Package, e.Test}
	switch e.Action {
	case "output":
		r.addOutput(key, e.Output)
	case "build-output":
		fmt.Fprint(r.out, e.Output)
	case "pass", "skip", "fail":
		output := ""
		if b := r.output[key]; b != nil {
			output = b.String()
			delete(r.output, key)
		}
		r.countEnded(e, output)
	}
}

// progressLine matches what -json adds to the output of a test.
var progressLine = regexp.MustCompile(`^=== (RUN|PAUSE|CONT|NAME|ATTR) `)

func (r *results) addOutput(key [2]string, text string) {
	if progressLine.MatchString(text) {
		return
	}
	if r.output[key] == nil {
		r.output[key] = &strings.Builder{}
	}
	r.output[key].WriteString(text)
}

// countEnded counts a test or a package that has ended. Of a package that passed it
// prints only the last line, as go test does without -v.
func (r *results) countEnded(e event, output string) {
	switch {
	case e.Test == "" && e.Action == "fail":
		output = r.unfinished(e.Package) + output
		fmt.Fprint(r.out, output)
		inPackage := func(f failure) bool { return f.pkg == e.Package }
		if !slices.ContainsFunc(r.failures, inPackage) || faultIn(output) != "" {
			r.failures = append(r.failures, failure{pkg: e.Package, output: output})
		}
	case e.Test == "":
		lines := slices.Collect(strings.Lines(output))
		if len(lines) > 0 {
			fmt.Fprint(r.out, lines[len(lines)-1])
		}
	case e.Action == "pass":
		r.passed++
	case e.Action == "skip":
		r.skipped++
	default:
		fmt.Fprint(r.out, output)
		r.failures = append(r.failures, failure{e.Package, e.Test, output})
	}
}

// unfinished returns the output of the tests of a package that have not ended, such as that of a
// panic or a time-out.
func (r *results) unfinished(pkg string) (text string) {
	for key, output := range r.output {
		if key[0] == pkg {
			text += output.String()
			delete(r.output, key)
		}
	}
	return text
}

func (r *results) ok() bool { return len(r.failures) == 0 }

// failedTests returns the failures without tests that failed because a subtest did.
func (r *results) failedTests() []failure {
	return slices.DeleteFunc(slices.Clone(r.failures), func(f failure) bool {
		return slices.ContainsFunc(r.failures, func(sub failure) bool {
			return sub.pkg == f.pkg && strings.HasPrefix(sub.test, f.test+"/") && f.test != ""
		})
	})
}

// finalFailures returns a line for each failure that must not be repeated.
func (r *results) finalFailures(rules *rules) (lines []string) {
	for _, f := range r.failures {
		why := faultIn(f.output)
		switch {
		case why != "":
		case f.test == "":
			why = "the package failed, and no test of it"
		case rules.neverRepeated(f):
			why = "named in " + neverFile
		default:
			continue
		}
		lines = append(lines, strings.TrimSpace(f.pkg+" "+f.test)+": "+why)
	}
	return lines
}

// faultIn returns the fault in the output of a test that no test may have, such as a data race,
// or "" if there is none.
func faultIn(output string) string {
	for _, text := range []string{"WARNING: DATA RACE", "panic: ", "fatal error: "} {
		if strings.Contains(output, text) {
			return strings.TrimSuffix(text, ": ")
		}
	}
	return ""
}

// counts returns the number of tests and subtests by result.
func (r *results) counts() string {
	return fmt.Sprintf("%d passed, %d failed, %d skipped", r.passed, len(r.failures), r.skipped)
}
