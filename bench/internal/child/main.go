//go:build linux

package child

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
)

// Main is the main function of a benchmark. It parses the arguments, and runs the benchmark with a context that a signal
// ends, so that the benchmark can stop its processes. After an error it exits with 1.
func Main[C any](name string, parse func(args []string) (C, error), run func(ctx context.Context, cfg C, out io.Writer) error) {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	cfg, err := parse(os.Args[1:])
	if err == nil {
		err = run(ctx, cfg, os.Stdout)
	}
	stop()
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintf(os.Stderr, "%s: %v\n", name, err)
		os.Exit(1)
	}
}
