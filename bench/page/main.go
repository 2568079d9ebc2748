//go:build linux

// Command page measures how long a visitor waits for a whole page from a far app: through two POPs, through
// nginx with a cache, and through Caddy. Each peer runs with its defaults and tuned.
//
//	sudo go run ./bench/page           # 5 rounds, about 6 minutes
//	sudo go run ./bench/page -slow 3   # on a busy machine
//
// It makes network namespaces without names, which end with it:
//
//	visitor ── 20 ms, 50 Mbit/s ── near ── 150 ms, 500 Mbit/s ── far, with the app
//
// The lines, the app and the visitors other than Chromium are in this process. Each round has fresh proxies.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/child"
)

const maxSlow = 5 // beyond it, timeouts of TCP and of the proxies interfere

// config has the command-line flags.
type config struct {
	rounds              int
	targets             []string
	edgeproxy, chromium string
	before              string
	downloads           bool
	service             string
	slow, lossPercent   float64
	silence             time.Duration
	noBBR, json         bool
}

// slowed returns the time that d takes on the slowed lines.
func (c config) slowed(d time.Duration) time.Duration { return time.Duration(float64(d) * c.slow) }

func main() {
	runtime.GOMAXPROCS(32) // the lines wait in system calls, and must not hold up each other
	child.Main("page", parseFlags, func(ctx context.Context, cfg config, out io.Writer) error {
		return run(ctx, cfg, out, os.Stderr)
	})
}

// run measures and prints the results. If it ends early, it prints the results so far and returns an error.
func run(ctx context.Context, cfg config, out, progress io.Writer) error {
	if err := findPrograms(cfg); err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "edgeproxy-page-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if slices.Contains(cfg.targets, edgeproxy) {
		if cfg.edgeproxy, err = child.EnsureEdgeproxy(ctx, cfg.edgeproxy, dir); err != nil {
			return err
		}
	}
	b, err := newBench(cfg, dir, progress)
	if err != nil {
		return err
	}
	if err = b.measure(ctx); len(b.times) == 0 {
		return err
	}
	return errors.Join(err, b.report().write(out, cfg.json))
}

func parseFlags(args []string) (cfg config, err error) {
	flags := flag.NewFlagSet("page", flag.ContinueOnError)
	flags.IntVar(&cfg.rounds, "rounds", 5, "rounds, at most 20; in each every target is started and measured once")
	targets := flags.String("targets", strings.Join(allTargets, ","), "the proxies")
	flags.StringVar(&cfg.edgeproxy, "edgeproxy", "", "path of a built edgeproxy (default: build ./cmd/edgeproxy)")
	flags.StringVar(&cfg.before, "before", "", "path of an earlier build of edgeproxy, to measure beside it")
	flags.BoolVar(&cfg.downloads, "downloads", false, "measure a download and small requests beside it, instead of the page")
	flags.StringVar(&cfg.service, "service", "--website --cache --early-hints", "flags of edgeproxy's service")
	flags.StringVar(&cfg.chromium, "chromium", "chromium", "the browser; empty leaves its row out")
	flags.Float64Var(&cfg.slow, "slow", 1, "for a busy machine: make the lines so many times slower, and divide the times by it; at most 5")
	flags.Float64Var(&cfg.lossPercent, "loss", 0, "per cent of the packets that the visitor's line loses in each direction; at most 10")
	flags.DurationVar(&cfg.silence, "silence", time.Minute, "pause before the last page of each round; 0 leaves its row out")
	flags.BoolVar(&cfg.noBBR, "no-bbr", false, "allow edgeproxy only cubic, like a kernel without BBR")
	flags.BoolVar(&cfg.json, "json", false, "print JSON with the times of every round instead of the tables")
	if err := flags.Parse(args); err != nil {
		return cfg, err
	}
	switch {
	case flags.NArg() > 0:
		return cfg, fmt.Errorf("unexpected argument %q; see -help", flags.Arg(0))
	case cfg.rounds < 1 || cfg.rounds > 20:
		return cfg, errors.New("-rounds must be from 1 to 20")
	case !(cfg.slow >= 1 && cfg.slow <= maxSlow):
		return cfg, fmt.Errorf("-slow must be from 1 to %d", maxSlow)
	case !(cfg.lossPercent >= 0 && cfg.lossPercent <= 10):
		return cfg, errors.New("-loss must be from 0 to 10")
	case cfg.downloads && cfg.slow != 1:
		return cfg, errors.New("-slow does not work with -downloads")
	case cfg.silence < 0 || cfg.silence > 30*time.Minute:
		return cfg, errors.New("-silence must be from 0 to 30m")
	}
	for name := range strings.SplitSeq(*targets, ",") {
		if !slices.Contains(allTargets, name) || slices.Contains(cfg.targets, name) {
			return cfg, fmt.Errorf("unknown or repeated target %q: want some of %s", name, strings.Join(allTargets, ","))
		}
		cfg.targets = append(cfg.targets, name)
	}
	if cfg.before != "" {
		cfg.targets = append(cfg.targets, before)
	}
	if cfg.downloads {
		cfg.chromium = ""
	}
	return cfg, nil
}

// findPrograms returns an error if a program that the run needs is missing.
func findPrograms(cfg config) error {
	programs := []string{"ip", cfg.chromium, cfg.edgeproxy, cfg.before}
	for _, name := range cfg.targets {
		if name != edgeproxy && name != before {
			programs = append(programs, kindOf(name))
		}
	}
	for _, name := range programs {
		if _, err := exec.LookPath(name); name != "" && err != nil {
			return fmt.Errorf("%w; bench/README.md names the packages, and -targets and -chromium leave programs out", err)
		}
	}
	return nil
}
