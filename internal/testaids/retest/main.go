// Command retest runs go test and repeats the tests that failed, once and each
// alone. It succeeds if all of them pass then, and ends with their names and
// seeds:
//
//	go run ./internal/testaids/retest -race ./proxy/...
//
// Its arguments are those of go test; a flag and its value are one argument
// (-run=X). It runs in the directory of the module.
//
// Some failures are never repeated: those of tests in .ci/never-repeated, data
// races, panics, time-outs, and packages that fail without a failed test.
// .ci/known-failures names the tests whose rare failures are known.
//
// Several of these commands may run at the same time. Tests are repeated only
// while no other one in the directory runs tests.
package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"regexp"
	"strings"
	"syscall"
)

const (
	neverFile = ".ci/never-repeated"
	knownFile = ".ci/known-failures"
	// reportVariable names a file to which the repeated tests are appended.
	reportVariable = "RETEST_REPORT"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := retest(ctx, os.Args[1:], os.Stdout)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "retest:", err)
		os.Exit(1)
	}
}

// retest runs go test with these arguments, then the failed tests again.
func retest(ctx context.Context, args []string, out io.Writer) error {
	rules, err := readRules(neverFile, knownFile)
	if err != nil {
		return err
	}
	first, err := goTest(ctx, out, shared, args)
	if err != nil {
		return err
	}
	final := first.finalFailures(rules)
	if len(final) > 0 {
		fmt.Fprintf(out, "\nnot repeated:\n  %s\n\n%s\n", strings.Join(final, "\n  "), first.counts())
		return errors.New("tests failed")
	}
	var report []string
	for _, f := range first.failedTests() {
		fmt.Fprintf(out, "\n=== again, alone: %s %s\n", f.pkg, f.test)
		again, err := goTest(ctx, out, exclusive, repeatArgs(args, f))
		if err != nil {
			return err
		}
		if !again.ok() || again.passed == 0 {
			fmt.Fprintf(out, "\n%s\n", first.counts())
			return fmt.Errorf("%s %s failed twice", f.pkg, f.test)
		}
		report = append(report, rules.describe(f))
	}
	first.passed += len(first.failedTests())
	first.failures = nil
	if len(report) > 0 {
		text := strings.Join(report, "\n") + "\n"
		fmt.Fprintf(out, "\nfailed once and passed when repeated alone:\n%s", text)
		if err := appendTo(os.Getenv(reportVariable), text); err != nil {
			return err
		}
	}
	fmt.Fprintf(out, "\n%s\n", first.counts())
	return nil
}

// repeatArgs returns the arguments that run one test again, with the flags that
// the first run had. The package comes first, as flags that only the test
// binary knows have to follow it.
func repeatArgs(args []string, f failure) []string {
	var names []string
	for name := range strings.SplitSeq(f.test, "/") {
		names = append(names, "^"+regexp.QuoteMeta(name)+"$")
	}
	again := []string{f.pkg, "-count=1", "-run=" + strings.Join(names, "/")}
	for _, arg := range args {
		if name, _, _ := strings.Cut(strings.TrimLeft(arg, "-"), "="); strings.HasPrefix(arg, "-") && name != "run" && name != "count" {
			again = append(again, arg)
		}
	}
	return again
}

// goTest takes the lock, runs go test and prints what it prints without -v: a line for each
// package, and the output of failed tests. It returns an error only if go test
// cannot be run; failed tests are in the results.
func goTest(ctx context.Context, out io.Writer, mode lockMode, args []string) (*results, error) {
	held, err := lock(ctx, knownFile, mode)
	if err != nil {
		return nil, err
	}
	defer held.Close()
	cmd := exec.CommandContext(ctx, "go", append([]string{"test", "-json"}, args...)...)
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	cmd.Stderr = os.Stderr
	events, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	r := newResults(out)
	readErr := r.read(bufio.NewReader(events))
	waitErr := cmd.Wait()
	if err := cmp.Or(readErr, ctx.Err()); err != nil {
		return nil, err
	}
	if waitErr != nil && r.ok() {
		return nil, fmt.Errorf("go test: %w", waitErr)
	}
	return r, nil
}

func appendTo(path, text string) error {
	if path == "" {
		return nil
	}
	f, err := os.OpenFile(path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	_, err = f.WriteString(text)
	return errors.Join(err, f.Close())
}
