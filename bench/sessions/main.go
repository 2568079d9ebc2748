//go:build linux

// Command sessions measures whether clients and rooms keep their backend behind several proxies: POPs with and without
// --affinity-key, beside HAProxies with a shared stick table or with a hash.
//
//	sudo go run ./bench/sessions                         # 3 seeds, 8 minutes
//	sudo go run ./bench/sessions -targets key -seeds 1   # some of it
//
// Each situation gets a new farm for each target: proxies and backends in a network namespace. All targets play a situation
// at the same time. The proxies are processes; the backends and the clients are in this one.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/child"
	"github.com/edgeproxy/edgeproxy/bench/internal/figures"
)

// slowStart is the time until a POP gives a new backend its full share.
const slowStart = 11 * time.Second

// config has the command-line flags, and a time that only tests change.
type config struct {
	seeds, clients int
	targets        []target
	edgeproxy      string
	json           bool
	warmUp         time.Duration // after a start, and after a backend is added
}

func main() {
	child.Main("sessions", parseFlags, run)
}

func parseFlags(args []string) (cfg config, err error) {
	cfg.warmUp = slowStart
	flags := flag.NewFlagSet("sessions", flag.ContinueOnError)
	flags.IntVar(&cfg.seeds, "seeds", 3, "number of rounds, with the seeds 1, 2 and so on")
	flags.IntVar(&cfg.clients, "clients", 60, "number of clients or rooms in each situation")
	names := flags.String("targets", targetNames(), "the proxies")
	flags.StringVar(&cfg.edgeproxy, "edgeproxy", "", "path of a built edgeproxy (default: build ./cmd/edgeproxy)")
	flags.BoolVar(&cfg.json, "json", false, "print JSON with the figures of every seed instead of the table")
	switch err = flags.Parse(args); {
	case err != nil:
	case flags.NArg() > 0:
		err = fmt.Errorf("unexpected argument %q; run with -help for the flags", flags.Arg(0))
	case cfg.seeds < 1 || cfg.seeds > 100:
		err = fmt.Errorf("-seeds %d: want 1 to 100", cfg.seeds)
	case cfg.clients < 1 || cfg.clients > 250:
		err = fmt.Errorf("-clients %d: want 1 to 250", cfg.clients)
	default:
		cfg.targets, err = pickTargets(*names)
	}
	return cfg, err
}

// run measures and prints the results. A failed request is an error.
func run(ctx context.Context, cfg config, out io.Writer) error {
	dir, err := os.MkdirTemp("", "edgeproxy-sessions-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if slices.ContainsFunc(cfg.targets, target.isMesh) {
		if cfg.edgeproxy, err = child.EnsureEdgeproxy(ctx, cfg.edgeproxy, dir); err != nil {
			return err
		}
	}
	values := figures.Values{}
	for seed := 1; seed <= cfg.seeds; seed++ {
		fmt.Fprintf(os.Stderr, "seed %d of %d\n", seed, cfg.seeds)
		for _, s := range situations {
			if err := playAll(ctx, cfg, s, seed, dir, values); err != nil {
				return err
			}
		}
	}
	if cfg.json {
		return figures.WriteJSON(out, values)
	}
	return writeTable(out, cfg.targets, values)
}

// playAll plays a situation at all targets at once, and adds their figures to values.
func playAll(ctx context.Context, cfg config, s situation, seed int, dir string, values figures.Values) error {
	results, errs := make([]result, len(cfg.targets)), make([]error, len(cfg.targets))
	var playing sync.WaitGroup
	for i, t := range cfg.targets {
		playing.Go(func() {
			f := &farm{cfg: cfg, target: t, key: s.key, seed: seed}
			if results[i], errs[i] = f.play(ctx, s, dir); errs[i] != nil {
				errs[i] = fmt.Errorf("target %s: %w", t.name, errs[i])
			}
		})
	}
	playing.Wait()
	for i, r := range results {
		for row, value := range r {
			values.Add(row, cfg.targets[i].name, value)
		}
	}
	return errors.Join(errs...)
}
