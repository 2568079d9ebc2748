// Command retest runs go test, and repeats a failed test once if its source marks it with
// needs.Flaky. It ends with the slowest tests and those that it repeated:
//
//	go run ./internal/testaids/retest -race ./proxy/...
//
// Its arguments are those of go test; a flag and its value are one argument (-run=X).
//
// Data races, panics and time-outs are never repeated. A test that skips because the machine lacks
// one of its needs counts as failed.
package main

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"regexp"
	"strings"
	"syscall"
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

// retest runs go test with these arguments, then the failed tests again if all of them are flaky.
func retest(ctx context.Context, args []string, out io.Writer) error {
	first, err := goTest(ctx, out, args)
	if err != nil {
		return err
	}
	fmt.Fprint(out, first.slowest())
	defer func() { fmt.Fprintf(out, "\n%s\n", first.counts()) }()
	if final := first.finalFailures(); len(final) > 0 {
		return fmt.Errorf("tests failed:\n  %s", strings.Join(final, "\n  "))
	}
	for _, f := range first.failedTests() {
		fmt.Fprintf(out, "\nREPEATED %s: %s\n", f.testID, first.flakyCause(f.testID))
		again, err := goTest(ctx, out, repeatArgs(args, f.testID))
		if err != nil {
			return err
		}
		if !again.ok() || again.passed == 0 {
			return fmt.Errorf("%s failed twice", f.testID)
		}
	}
	first.passed += len(first.failures)
	first.failures = nil
	return nil
}

// repeatArgs returns the arguments that run one test again, with the flags that
// the first run had. The package comes first, as flags that only the test
// binary knows have to follow it.
func repeatArgs(args []string, id testID) []string {
	var names []string
	for name := range strings.SplitSeq(id.test, "/") {
		names = append(names, "^"+regexp.QuoteMeta(name)+"$")
	}
	again := []string{id.pkg, "-count=1", "-run=" + strings.Join(names, "/")}
	for _, arg := range args {
		if name, _, _ := strings.Cut(strings.TrimLeft(arg, "-"), "="); strings.HasPrefix(arg, "-") && name != "run" && name != "count" {
			again = append(again, arg)
		}
	}
	return again
}

// goTest runs go test and prints what it prints without -v: a line for each
// package, and the output of failed tests. It returns an error only if go test
// cannot be run; failed tests are in the results.
func goTest(ctx context.Context, out io.Writer, args []string) (*results, error) {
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
