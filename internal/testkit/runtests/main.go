// Command runtests runs go test. It ends with the CPU time of each test of whole POPs, the slowest tests, the time of
// those that ran alone, and the reason of each failure:
//
//	go run ./internal/testkit/runtests -race ./proxy/...
//
// Its arguments are those of go test.
//
// A test that skips because the machine lacks one of its needs counts as failed.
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
	"strings"
	"syscall"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:], os.Stdout)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "runtests:", err)
		os.Exit(1)
	}
}

// run runs go test with these arguments, and returns an error that names the failed tests.
func run(ctx context.Context, args []string, out io.Writer) error {
	r, err := goTest(ctx, out, args)
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "%s%s%s%s\n%s\n", r.cpu, r.slowest(), r.timeAlone(), r.leftOutLine(), r.counts())
	if reasons := r.reasons(); len(reasons) > 0 {
		return fmt.Errorf("tests failed:\n  %s", strings.Join(reasons, "\n  "))
	}
	return nil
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
