//go:build linux

// Command pool measures how long requests wait if several proxies share few workers: POPs, which know the load of
// the whole mesh, beside HAProxies, which each know their own.
//
//	sudo go run ./bench/pool                                     # 3 seeds, 5 minutes
//	sudo go run ./bench/pool -before ./old -targets hard,spill   # some of it, beside an earlier build
//	sudo go run ./bench/pool -setup far -load 0.8 -apart 80ms    # three regions
//
// Each target gets a farm: the proxies and backends of the setup, in network namespaces. A seed makes a trace of requests,
// and all farms get that trace at the same time. The proxies are processes; the backends and the clients are in this one.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/child"
	"github.com/edgeproxy/edgeproxy/bench/internal/hosts"
)

const (
	slowStart = 11 * time.Second      // until a POP gives a new backend its full share
	stagger   = 13 * time.Millisecond // between the farms, so that they do not need the CPU at the same instant
)

// config has the command-line flags, and a time that only tests change.
type config struct {
	seeds             int
	setup             setup
	targets           []target
	edgeproxy, before string
	json              bool
	warmUp            time.Duration
}

func main() {
	runtime.GOMAXPROCS(32) // the lines wait in system calls, and must not hold up each other
	child.Main("pool", parseFlags, run)
}

func parseFlags(args []string) (config, error) {
	cfg := config{warmUp: slowStart}
	flags := flag.NewFlagSet("pool", flag.ContinueOnError)
	flags.IntVar(&cfg.seeds, "seeds", 3, "number of traces, with the seeds 1, 2 and so on")
	setupName := flags.String("setup", allSetups[0].name, "one of "+setupNames())
	window := flags.Duration("window", 0, "length of a trace (default: by the setup)")
	load := flags.Float64("load", 0, "share of the workers' time that the requests need (default: by the setup)")
	apart := flags.Duration("apart", 0, "round trip between the regions of a far setup (default 150ms)")
	names := flags.String("targets", "", "the proxies, some of "+targetNames()+" (default: by the setup)")
	flags.StringVar(&cfg.edgeproxy, "edgeproxy", "", "path of a built edgeproxy (default: build ./cmd/edgeproxy)")
	flags.StringVar(&cfg.before, "before", "", "path of an earlier build of edgeproxy, to measure beside it")
	flags.BoolVar(&cfg.json, "json", false, "print JSON with the figures of every seed instead of the table")
	if err := flags.Parse(args); err != nil {
		return cfg, err
	}
	s, err := pickSetup(*setupName)
	flags.Visit(func(f *flag.Flag) {
		switch f.Name {
		case "window":
			s.window = *window
		case "load":
			s.load = *load
		case "apart":
			s.apart = *apart
		}
	})
	switch cfg.setup = s; {
	case err != nil:
	case *apart != 0 && s.regions == nil:
		err = fmt.Errorf("-apart: the setup %s has only one region", s.name)
	case s.regions != nil && (s.apart < time.Millisecond || s.apart > time.Second):
		err = fmt.Errorf("-apart %s: want 1ms to 1s", s.apart)
	case flags.NArg() > 0:
		err = fmt.Errorf("unexpected argument %q; run with -help for the flags", flags.Arg(0))
	case cfg.seeds < 1 || cfg.seeds > 100:
		err = fmt.Errorf("-seeds %d: want 1 to 100", cfg.seeds)
	case s.window < time.Second || s.window > time.Hour:
		err = fmt.Errorf("-window %s: want 1s to 1h", s.window)
	case !(s.load >= 0.1 && s.load <= 2): // also NaN
		err = fmt.Errorf("-load %g: want 0.1 to 2", s.load)
	default:
		cfg.targets, err = pickTargets(cmp.Or(*names, s.targets))
	}
	return cfg, err
}

// run measures and prints the results. If ctx ends, it prints those of the finished seeds and returns an error.
func run(ctx context.Context, cfg config, out io.Writer) (err error) {
	dir, err := os.MkdirTemp("", "edgeproxy-pool-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if slices.ContainsFunc(cfg.targets, target.isMesh) {
		if cfg.edgeproxy, err = child.EnsureEdgeproxy(ctx, cfg.edgeproxy, dir); err != nil {
			return err
		}
	}
	farms := planFarms(cfg)
	for _, f := range farms {
		defer func() { err = errors.Join(err, f.stop()) }()
		if err := f.start(ctx, dir); err != nil {
			return fmt.Errorf("start the target %s: %w", f.target.name, err)
		}
	}
	hosts.Sleep(ctx, cfg.warmUp)
	results := measure(ctx, cfg, farms)
	if len(results[0].seeds) == 0 {
		return ctx.Err()
	}
	results = keepBest(results)
	if cfg.json {
		return errors.Join(ctx.Err(), writeJSON(out, results))
	}
	return errors.Join(ctx.Err(), writeTable(out, results, cfg.setup))
}

// planFarms returns a farm for each target and threshold, and with -before a second one for each mesh.
func planFarms(cfg config) (farms []*farm) {
	for _, t := range cfg.targets {
		farms = append(farms, &farm{setup: cfg.setup, target: t, edgeproxy: cfg.edgeproxy})
		if t.name == "spill" {
			for _, t.spillAfter = range spillThresholds[1:] {
				farms = append(farms, &farm{setup: cfg.setup, target: t})
			}
		}
		if t.isMesh() && cfg.before != "" {
			t.name += "-before"
			farms = append(farms, &farm{setup: cfg.setup, target: t, edgeproxy: cfg.before})
		}
	}
	return farms
}

// measure plays the trace of each seed, and returns a result for each farm.
func measure(ctx context.Context, cfg config, farms []*farm) (results []result) {
	for _, f := range farms {
		results = append(results, result{target: f.target})
	}
	for seed := 1; seed <= cfg.seeds; seed++ {
		fmt.Fprintf(os.Stderr, "seed %d of %d\n", seed, cfg.seeds)
		outcomes := playAll(ctx, farms, newTrace(seed, cfg.setup))
		if ctx.Err() != nil {
			break
		}
		for i := range results {
			results[i].seeds = append(results[i].seeds, outcomes[i])
		}
	}
	return results
}

// playAll sends the trace to all farms at once, and returns the outcomes at each.
func playAll(ctx context.Context, farms []*farm, trace []request) [][]outcome {
	outcomes, start := make([][]outcome, len(farms)), time.Now()
	var playing sync.WaitGroup
	for i, f := range farms {
		playing.Go(func() { outcomes[i] = f.play(ctx, trace, start.Add(time.Duration(i)*stagger)) })
	}
	playing.Wait()
	return outcomes
}
