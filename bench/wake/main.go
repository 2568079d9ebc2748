//go:build linux

// Command wake measures backends that sleep: workers that their agents start and stop, beside workers that are
// socket-activated by systemd-socket-proxyd.
//
//	sudo go run ./bench/wake                 # the seeds 1 to 3, 4 minutes
//	sudo go run ./bench/wake -seed 4 -json   # the next three, with the figures of each
//
// Three regions have a POP each. For each trace, each target has an app with one worker in every region. All apps are
// behind the same POPs, and play at the same time. The POPs, the agents and the peer are processes; the workers and the
// clients are in this one.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"runtime"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/child"
	"github.com/edgeproxy/edgeproxy/bench/internal/figures"
)

// config has the command-line flags, and what only tests change.
type config struct {
	edgeproxy string
	json      bool

	traces   []trace
	loadTime time.Duration // from the start of a worker until it listens
	idleTime time.Duration // from its last job until it may be stopped
	warmUp   time.Duration // until a POP gives a new backend its full share
}

func main() {
	runtime.GOMAXPROCS(32) // the lines wait in system calls, and must not hold up each other
	child.Main("wake", parseFlags, run)
}

func parseFlags(args []string) (config, error) {
	cfg := config{loadTime: 5 * time.Second, idleTime: 8 * time.Second, warmUp: 11 * time.Second}
	flags := flag.NewFlagSet("wake", flag.ContinueOnError)
	seed := flags.Uint64("seed", 1, "the first of three seeds")
	flags.StringVar(&cfg.edgeproxy, "edgeproxy", "", "path of a built edgeproxy (default: build ./cmd/edgeproxy)")
	flags.BoolVar(&cfg.json, "json", false, "print JSON with the figures of every seed instead of the table")
	if err := flags.Parse(args); err != nil {
		return cfg, err
	}
	if flags.NArg() > 0 {
		return cfg, fmt.Errorf("unexpected argument %q; run with -help for the flags", flags.Arg(0))
	}
	cfg.traces = newTraces(*seed)
	return cfg, nil
}

// run measures and prints the results. A failed job misses a goal, and is no error.
func run(ctx context.Context, cfg config, out io.Writer) error {
	if _, err := os.Stat(proxyd); err != nil {
		return fmt.Errorf("cannot find the peer: %w; install Debian's package systemd", err)
	}
	dir, err := os.MkdirTemp("", "edgeproxy-wake-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if cfg.edgeproxy, err = child.EnsureEdgeproxy(ctx, cfg.edgeproxy, dir); err != nil {
		return err
	}
	apps, err := measure(ctx, cfg, dir)
	if err != nil {
		return err
	}
	if cfg.json {
		return figures.WriteJSON(out, newReport(apps))
	}
	return newReport(apps).writeTable(out)
}

// measure plays all traces, and returns the apps with their outcomes.
func measure(ctx context.Context, cfg config, dir string) ([]*app, error) {
	w := newWorld(cfg, dir)
	fmt.Fprintf(os.Stderr, "starting %d POPs and %d apps\n", len(regions), len(w.apps))
	playing, cancel := context.WithCancel(ctx)
	err := w.start(playing)
	if err == nil {
		w.play(playing)
	}
	cancel()
	return w.apps, errors.Join(err, w.stop(), ctx.Err())
}
