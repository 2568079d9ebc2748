//go:build linux

// Command links measures an app behind another POP, on long lines and on loopback, beside two
// HAProxies with TLS between them.
//
//	sudo go run ./bench/links                          # 3 rounds, about 10 minutes
//	sudo go run ./bench/links -measures visit,narrow   # some of it
//	sudo go run ./bench/links -balance                 # short requests beside three HAProxies, 90 s
//	sudo go run ./bench/links -limit                   # one limit for three proxies, 3 minutes
//	sudo go run ./bench/links -change -rounds 20       # until a change applies at three proxies, 80 s
//
// It makes three network namespaces without names, which end with it:
//
//	visitor ── 10 ms ── near ── 100 ms ── far, with the app
//
// The lines, the app and the clients are in this process. Each measurement has fresh proxies.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/child"
	"github.com/edgeproxy/edgeproxy/bench/internal/figures"
	"github.com/edgeproxy/edgeproxy/bench/internal/tuning"
)

var allTargets = []string{"edgeproxy", "haproxy", "haproxy" + tuning.Default}

// config has the command-line flags.
type config struct {
	rounds         int
	warmUp, window time.Duration
	measures       []measure
	targets        []string
	edgeproxy      string
	noBBR, json    bool
	balance, limit bool
	change         bool
}

func main() {
	child.Main("links", parseFlags, run)
}

// run measures and prints the results. If it ends early, it prints the results so far and returns an error.
func run(ctx context.Context, cfg config, out io.Writer) error {
	dir, err := os.MkdirTemp("", "edgeproxy-links-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if cfg.edgeproxy, err = child.EnsureEdgeproxy(ctx, cfg.edgeproxy, dir); err != nil {
		return err
	}
	w, err := newWorld(cfg, dir, "cubic") // the default of Linux
	if err != nil {
		return err
	}
	if cfg.balance {
		return w.measureBalance(ctx)
	}
	if cfg.limit {
		return w.measureLimit(ctx)
	}
	if cfg.change {
		return w.measureChange(ctx)
	}
	values := figures.Values{}
	err = w.measureAll(ctx, values)
	if cfg.json {
		return errors.Join(err, figures.WriteJSON(out, values))
	}
	return errors.Join(err, writeTable(out, values))
}

func parseFlags(args []string) (cfg config, err error) {
	var all []string
	for _, m := range measures {
		all = append(all, m.name)
	}
	flags := flag.NewFlagSet("links", flag.ContinueOnError)
	flags.IntVar(&cfg.rounds, "rounds", 3, "rounds; in each every target is measured once")
	flags.DurationVar(&cfg.warmUp, "warm-up", 4*time.Second, "time before a measurement on a long line")
	flags.DurationVar(&cfg.window, "window", 6*time.Second, "length of a measurement on a long line; a third of it on loopback")
	names := flags.String("measures", strings.Join(all, ","), "what to measure")
	targets := flags.String("targets", strings.Join(allTargets, ","), "the proxies")
	flags.StringVar(&cfg.edgeproxy, "edgeproxy", "", "path of a built edgeproxy (default: build ./cmd/edgeproxy)")
	flags.BoolVar(&cfg.noBBR, "no-bbr", false, "allow only cubic on the lines, like a kernel without BBR")
	flags.BoolVar(&cfg.balance, "balance", false, "instead of the measures: how three proxies balance short HTTP requests")
	flags.BoolVar(&cfg.limit, "limit", false, "instead of the measures: how many requests three proxies admit under one limit")
	flags.BoolVar(&cfg.change, "change", false, "instead of the measures: how soon a change applies at three proxies")
	flags.BoolVar(&cfg.json, "json", false, "print JSON with the figures of every round instead of the table")
	if err := flags.Parse(args); err != nil {
		return cfg, err
	}
	if flags.NArg() > 0 || cfg.rounds < 1 || cfg.window < time.Second || cfg.warmUp < 0 {
		return cfg, errors.New("want only flags, at least 1 round, and a window of at least 1s; see -help")
	}
	if hasOtherMode := cfg.balance || cfg.json; cfg.limit && hasOtherMode {
		return cfg, errors.New("-limit prints a table of its own: give it without -balance and -json")
	}
	if hasOtherMode := cfg.balance || cfg.limit || cfg.json; cfg.change && hasOtherMode {
		return cfg, errors.New("-change prints a table of its own: give it without -balance, -limit and -json")
	}
	for name := range strings.SplitSeq(*names, ",") {
		i := slices.Index(all, name)
		if i < 0 {
			return cfg, fmt.Errorf("unknown measure %q: want some of %s", name, strings.Join(all, ","))
		}
		cfg.measures = append(cfg.measures, measures[i])
	}
	for name := range strings.SplitSeq(*targets, ",") {
		if !slices.Contains(allTargets, name) {
			return cfg, fmt.Errorf("unknown target %q: want some of %s", name, strings.Join(allTargets, ","))
		}
		cfg.targets = append(cfg.targets, name)
	}
	return cfg, nil
}

// measureAll measures in rounds. Each round begins with another target.
func (w *world) measureAll(ctx context.Context, values figures.Values) error {
	dir, err := os.MkdirTemp(w.dir, "tuned")
	if err != nil {
		return err
	}
	tuned, err := newWorld(w.cfg, dir, "bbr")
	if err != nil {
		return err
	}
	for round := range w.cfg.rounds {
		for _, m := range w.cfg.measures {
			for i := range w.cfg.targets {
				target := w.cfg.targets[(round+i)%len(w.cfg.targets)]
				fmt.Fprintf(os.Stderr, "round %d of %d: %s, %s\n", round+1, w.cfg.rounds, m.name, target)
				own := w
				if target == "haproxy" {
					own = tuned
				}
				got, err := own.measure(ctx, m, target)
				if err = errors.Join(err, ctx.Err()); err != nil {
					return fmt.Errorf("%s, %s: %w", m.name, target, err)
				}
				for figure, value := range got {
					values.Add(m.name+": "+figure, target, value)
				}
			}
		}
	}
	return nil
}

// writeTable prints the medians, with the ratio to the tuned HAProxy and its goal.
func writeTable(out io.Writer, values figures.Values) error {
	lines := [][]string{slices.Concat([]string{"measure", "figure"}, allTargets, []string{"to haproxy", "goal"})}
	for _, m := range measures {
		for _, figure := range allFigures {
			got := values[m.name+": "+figure]
			if got == nil {
				continue
			}
			line := []string{m.name, figure}
			for _, target := range allTargets {
				line = append(line, strings.Replace(fmt.Sprintf("%.2f", figures.Median(got[target])), "NaN", "-", 1))
			}
			lines = append(lines, append(line, figures.Times(figures.Ratio(got["edgeproxy"], got["haproxy"])), m.goals[figure]))
		}
	}
	return figures.WriteAligned(out, lines)
}
