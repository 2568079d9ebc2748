package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// event is a line of go test -json; see go doc test2json.
type event struct {
	Action, Package, Test, Output, Key, Value string
	Elapsed                                   float64 // seconds
}

// testID names a test or a subtest, or with test "" a package.
type testID struct{ pkg, test string }

func (id testID) String() string {
	return strings.TrimSpace(strings.TrimPrefix(id.pkg, "github.com/edgeproxy/edgeproxy/") + " " + id.test)
}

// isBelow reports whether id is a subtest of parent.
func (id testID) isBelow(parent testID) bool {
	return id.pkg == parent.pkg && strings.HasPrefix(id.test, parent.test+"/")
}

// failure is a failed test, or a package that failed without one.
type failure struct {
	testID
	output string
}

// popState matches the line with which the harness begins to describe the POPs of a failed test.
var popState = regexp.MustCompile(`(?m)^ *\S+\.go:\d+: POP in `)

// excerpt returns the first and the last lines of the test's own output, which have the reason. The end
// of a run repeats them, because the logs of POPs bury them.
func (f failure) excerpt() (text string) {
	const atEachEnd = 8
	lines := slices.Collect(strings.Lines(popState.Split(f.output, 2)[0]))
	if len(lines) > 2*atEachEnd {
		lines = slices.Replace(lines, atEachEnd, len(lines)-atEachEnd, "    …")
	}
	for _, line := range lines {
		text += fmt.Sprintf("\n%.300s", strings.TrimSuffix(line, "\n"))
	}
	return text
}

// results are the results of one run of go test.
type results struct {
	out             io.Writer
	passed, skipped int
	leftOut         int // the skipped tests that lack needs.Landing
	failures        []failure
	output          map[testID]*strings.Builder // while they run
	alone           []testID                    // the tests that had the machine for themselves
	ran             map[testID]time.Duration
	cpu             cpuTable
	inRace          map[string]bool // the packages that are printing a report of the race detector
	missing         []string        // a line for each test whose needs are not met
}

func newResults(out io.Writer) *results {
	return &results{
		out: out, output: map[testID]*strings.Builder{}, inRace: map[string]bool{},
		ran: map[testID]time.Duration{}, cpu: cpuTable{},
	}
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
	key := testID{e.Package, e.Test}
	switch e.Action {
	case "output":
		r.addOutput(key, e.Output)
	case "attr":
		r.addAttr(key, e)
	case "build-output":
		fmt.Fprint(r.out, e.Output)
	case "pass", "skip", "fail":
		output := ""
		if b := r.output[key]; b != nil {
			output = b.String()
			delete(r.output, key)
		}
		if e.Action != "fail" && strings.Contains(output, timedOut) { // go test gives that report to the test that ended last
			r.addOutput(testID{pkg: e.Package}, output)
		}
		r.countEnded(e, output)
		r.addDuration(key, e.Elapsed)
	}
}

func (r *results) addAttr(id testID, e event) {
	switch e.Key {
	case needs.AttrAlone:
		r.alone = append(r.alone, id)
	case needs.AttrLeftOut:
		r.leftOut++
	case needs.AttrRan:
		r.ran[id], _ = time.ParseDuration(e.Value)
	case needs.AttrMissing:
		r.missing = append(r.missing, id.String()+": it needs "+e.Value)
	}
}

// addDuration records the time of a top-level test. A test that waited for its turn has reported its own time already.
func (r *results) addDuration(id testID, seconds float64) {
	if _, reported := r.ran[id]; reported || id.test == "" || strings.Contains(id.test, "/") {
		return
	}
	r.ran[id] = time.Duration(seconds * float64(time.Second)).Round(100 * time.Millisecond)
}

// dataRace is the first line of a report of the race detector.
const dataRace = "WARNING: DATA RACE"

// timedOut begins the report of a package that has exceeded -timeout.
const timedOut = "panic: test timed out"

// progressLine matches what -json adds to the output of a test.
var progressLine = regexp.MustCompile(`^=== (RUN|PAUSE|CONT|NAME|ATTR) `)

func (r *results) addOutput(key testID, text string) {
	if progressLine.MatchString(text) || r.cpu.addLine(key.pkg, text) {
		return
	}
	if text == dataRace+"\n" {
		r.inRace[key.pkg] = true
	}
	if r.inRace[key.pkg] { // go test gives the report to any test, also to one that has ended
		key.test, r.inRace[key.pkg] = "", !strings.HasPrefix(text, "=====")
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
			r.failures = append(r.failures, failure{testID{pkg: e.Package}, output})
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
		r.failures = append(r.failures, failure{testID{e.Package, e.Test}, output})
	}
}

// unfinished returns the output of the tests of a package that have not ended, such as that of a
// panic or a time-out.
func (r *results) unfinished(pkg string) (text string) {
	for key, output := range r.output {
		if key.pkg == pkg {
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
		return slices.ContainsFunc(r.failures, func(sub failure) bool { return sub.isBelow(f.testID) })
	})
}

// reasons returns the name and the reason of each failure.
func (r *results) reasons() []string {
	lines, failed := slices.Clone(r.missing), r.failedTests()
	for _, f := range r.failures {
		if fault := faultIn(f.output); fault != "" {
			lines = append(lines, f.String()+": "+fault)
		} else if slices.Contains(failed, f) {
			lines = append(lines, f.String()+f.excerpt())
		}
	}
	return lines
}

// timeAlone returns a line with the number and the total time of the tests that ran alone, or "" if none did.
func (r *results) timeAlone() string {
	if len(r.alone) == 0 {
		return ""
	}
	var total time.Duration
	for _, id := range r.alone {
		total += r.ran[id]
	}
	return fmt.Sprintf("\n%d tests ran alone, for %s.\n", len(r.alone), total)
}

// leftOutLine returns a line with the number of tests that a landing has left out, or "" if there are none. .ci/run reads it.
func (r *results) leftOutLine() string {
	if r.leftOut == 0 {
		return ""
	}
	return fmt.Sprintf("\nTests that are left out: %d\n", r.leftOut)
}

// slowest returns a line for each of the 20 slowest tests.
func (r *results) slowest() (text string) {
	ids := slices.SortedFunc(maps.Keys(r.ran), func(a, b testID) int { return cmp.Compare(r.ran[b], r.ran[a]) })
	for i, id := range ids[:min(len(ids), 20)] {
		if i == 0 {
			text = "\nThe slowest tests:\n"
		}
		text += fmt.Sprintf("%8s  %s\n", r.ran[id], id)
	}
	return text
}

// faultIn returns the fault in the output of a test that no test may have, such as a data race,
// or "" if there is none.
func faultIn(output string) string {
	for _, text := range []string{dataRace, "panic: ", "fatal error: "} {
		if strings.Contains(output, text) {
			return strings.TrimSuffix(text, ": ")
		}
	}
	return ""
}

// counts returns the number of tests and subtests by result.
func (r *results) counts() string {
	return fmt.Sprintf("%d passed, %d failed, %d skipped", r.passed, len(r.failures)+len(r.missing), r.skipped-len(r.missing))
}
