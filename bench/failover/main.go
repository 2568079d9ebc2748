//go:build linux

// Command failover measures what the failure of a backend costs its clients, at POPs and at tuned HAProxies. It also
// measures whom a quick failover hurts if the backend only pauses.
//
//	sudo go run ./bench/failover                                   # 5 seeds, 4 minutes
//	sudo go run ./bench/failover -before ./old -rows machine-off   # some of it, beside an earlier build
//	sudo go run ./bench/failover -apart 80ms
//
// Each row and target gets a site: a proxy and two backends on three hosts. A seed makes a trace of clients, and
// all sites get that trace at the same time. The proxies are processes; the backends and the clients are in this one.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/child"
	"github.com/edgeproxy/edgeproxy/bench/internal/figures"
	"github.com/edgeproxy/edgeproxy/bench/internal/hosts"
)

// config has the command-line flags, and times that only tests change.
type config struct {
	seeds             int
	apart             time.Duration
	rows              []row
	targets           []target
	edgeproxy, before string
	json              bool

	rest   time.Duration // before each trace, for health checks, ejections and slow starts
	window time.Duration // the length of a trace
}

func main() {
	runtime.GOMAXPROCS(32) // the lines wait in system calls, and must not hold up each other
	child.Main("failover", parseFlags, run)
}

func parseFlags(args []string) (config, error) {
	cfg := config{rest: 20 * time.Second, window: 15 * time.Second}
	flags := flag.NewFlagSet("failover", flag.ContinueOnError)
	flags.IntVar(&cfg.seeds, "seeds", 5, "number of traces, with the seeds 1, 2 and so on")
	flags.DurationVar(&cfg.apart, "apart", 0, "round trip between two hosts")
	rows := flags.String("rows", names(allRows), "what happens")
	targets := flags.String("targets", names(allTargets), "the proxies")
	flags.StringVar(&cfg.edgeproxy, "edgeproxy", "", "path of a built edgeproxy (default: build ./cmd/edgeproxy)")
	flags.StringVar(&cfg.before, "before", "", "path of an earlier build of edgeproxy, to measure beside it")
	flags.BoolVar(&cfg.json, "json", false, "print JSON instead of the table")
	if err := flags.Parse(args); err != nil {
		return cfg, err
	}
	var rowErr, targetErr error
	cfg.rows, rowErr = pick(allRows, *rows)
	cfg.targets, targetErr = pick(allTargets, *targets)
	switch {
	case flags.NArg() > 0:
		return cfg, fmt.Errorf("unexpected argument %q; run with -help for the flags", flags.Arg(0))
	case cfg.seeds < 1 || cfg.seeds > 100:
		return cfg, fmt.Errorf("-seeds %d: want 1 to 100", cfg.seeds)
	case cfg.apart < 0 || cfg.apart > time.Second:
		return cfg, fmt.Errorf("-apart %s: want 0 to 1s", cfg.apart)
	}
	return cfg, errors.Join(rowErr, targetErr)
}

func names[T fmt.Stringer](all []T) string {
	var list []string
	for _, item := range all {
		list = append(list, item.String())
	}
	return strings.Join(list, ",")
}

// pick returns the items that a comma-separated list names.
func pick[T fmt.Stringer](all []T, list string) (picked []T, _ error) {
	for name := range strings.SplitSeq(list, ",") {
		i := slices.IndexFunc(all, func(item T) bool { return item.String() == name })
		if i < 0 {
			return nil, fmt.Errorf("unknown name %q: want some of %s", name, names(all))
		}
		picked = append(picked, all[i])
	}
	return picked, nil
}

// run measures and prints the results.
func run(ctx context.Context, cfg config, out io.Writer) (err error) {
	dir, err := os.MkdirTemp("", "edgeproxy-failover-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if cfg.edgeproxy, err = child.EnsureEdgeproxy(ctx, cfg.edgeproxy, dir); err != nil {
		return err
	}
	sites := planSites(cfg)
	for _, s := range sites {
		defer func() { err = errors.Join(err, s.stop()) }()
		if err := s.start(ctx, dir); err != nil {
			return fmt.Errorf("start the target %s: %w", s.target, err)
		}
	}
	results := measure(ctx, cfg, sites)
	if ctx.Err() != nil {
		return ctx.Err()
	} else if cfg.json {
		return figures.WriteJSON(out, results)
	}
	return writeTable(out, results)
}

// planSites returns a site for each row and target, and with -before a second one for each mesh.
func planSites(cfg config) (sites []*site) {
	for _, r := range cfg.rows {
		for _, t := range cfg.targets {
			sites = append(sites, &site{row: r, target: t, apart: cfg.apart, edgeproxy: cfg.edgeproxy})
			if !t.isHAProxy && cfg.before != "" {
				t.name += "-before"
				sites = append(sites, &site{row: r, target: t, apart: cfg.apart, edgeproxy: cfg.before})
			}
		}
	}
	return sites
}

// measure plays the trace of each seed, and returns a result for each site.
func measure(ctx context.Context, cfg config, sites []*site) []result {
	results := make([]result, len(sites))
	for seed := 1; seed <= cfg.seeds && ctx.Err() == nil; seed++ {
		fmt.Fprintf(os.Stderr, "seed %d of %d\n", seed, cfg.seeds)
		hosts.Sleep(ctx, cfg.rest)
		var playing sync.WaitGroup
		for i, s := range sites {
			playing.Go(func() {
				hosts.Sleep(ctx, time.Duration(i)*7*time.Millisecond) // so that they do not need the CPU at the same instant
				results[i].add(s, s.play(ctx, newTrace(seed, cfg.window, s.row.isHarmless), cfg.window))
			})
		}
		playing.Wait()
	}
	return results
}
