//go:build linux

// Command wide measures commands, the API and kinds of traffic at three sizes: a usual one, and 10 and 100 times that.
//
//	sudo go run ./bench/wide                             # all parts: about 25 minutes
//	sudo go run ./bench/wide -only 'apply|idle' sites    # some rows of one part
//	sudo go run ./bench/wide -before ./old streams       # beside an earlier build
//
// The proxies, the app and the clients run in a network namespace without a name, or for domains in several. The app and the clients are in this process.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/edgeproxy/edgeproxy/bench/internal/child"
	"github.com/edgeproxy/edgeproxy/bench/internal/figures"
)

// part is a group of rows with the same set-up.
type part struct {
	name    string
	usual   int // size: a number of things, or bytes
	measure func(context.Context, *round) error
}

var parts = []part{
	{"sites", 10, sites.measure},
	{"tenants", 10, tenants.measure},
	{"certificates", 10, certificates.measure},
	{"rules", 300, rules.measure},
	{"tokens", 20, tokens.measure},
	{"records", 50, records.measure},
	{"devices", 10, devices.measure},
	{"domains", 100, measureDomains},
	{"streams", 20, measureStreams},
	{"messages", 200, measureMessages},
	{"bodies", 100 << 10, measureBodies},
}

// config has the command-line flags.
type config struct {
	edgeproxy, before string
	parts             []part
	only              *regexp.Regexp
	factors           []int
	json              bool
}

func main() {
	child.Main("wide", parseFlags, func(ctx context.Context, cfg config, out io.Writer) error {
		return run(ctx, cfg, out, os.Stderr)
	})
}

// run measures and prints the results. If it ends early, it prints the results so far and returns an error.
func run(ctx context.Context, cfg config, out, progress io.Writer) error {
	dir, err := os.MkdirTemp("", "edgeproxy-wide-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if cfg.edgeproxy, err = child.EnsureEdgeproxy(ctx, cfg.edgeproxy, dir); err != nil {
		return err
	}
	var results table
	err = measureAll(ctx, cfg, dir, &results, progress)
	if cfg.json {
		return errors.Join(err, figures.WriteJSON(out, results.Rows))
	}
	return errors.Join(err, figures.WriteAligned(out, results.lines()))
}

func measureAll(ctx context.Context, cfg config, dir string, results *table, progress io.Writer) error {
	host, err := startHost()
	if err != nil {
		return err
	}
	for _, p := range cfg.parts {
		for _, factor := range cfg.factors {
			r := &round{cfg: cfg, host: host, results: results, part: p.name, size: p.usual * factor}
			r.dir = filepath.Join(dir, fmt.Sprint(r.part, r.size))
			fmt.Fprintf(progress, "%s: %d\n", r.part, r.size)
			if err := errors.Join(p.measure(ctx, r), r.stopAll()); err != nil {
				return fmt.Errorf("%s, %d: %w", r.part, r.size, err)
			}
		}
	}
	return nil
}

func parseFlags(args []string) (cfg config, err error) {
	var names []string
	for _, p := range parts {
		names = append(names, p.name)
	}
	flags := flag.NewFlagSet("wide [flags] ["+strings.Join(names, "|")+"]...", flag.ContinueOnError)
	absolute := func(into *string) func(string) error {
		return func(path string) (err error) {
			*into, err = filepath.Abs(path)
			return err
		}
	}
	flags.Func("edgeproxy", "`path` of a built edgeproxy (default: build ./cmd/edgeproxy)", absolute(&cfg.edgeproxy))
	flags.Func("before", "`path` of an earlier build of edgeproxy, to measure beside it", absolute(&cfg.before))
	only := flags.String("only", "", "measure only the rows whose names match this regular `expression`")
	factors := flags.String("factors", "1,10,100", "multiples of each part's usual size, comma-separated")
	flags.BoolVar(&cfg.json, "json", false, "print JSON with the figures of all targets instead of the table")
	if err := flags.Parse(args); err != nil {
		return cfg, err
	}
	if cfg.only, err = regexp.Compile(*only); err != nil {
		return cfg, fmt.Errorf("-only: %w", err)
	}
	for text := range strings.SplitSeq(*factors, ",") {
		n, err := strconv.Atoi(text)
		if err != nil || n < 1 || n > maxFactor {
			return cfg, fmt.Errorf("-factors %q: want numbers from 1 to %d", text, maxFactor)
		}
		cfg.factors = append(cfg.factors, n)
	}
	for _, name := range flags.Args() {
		i := slices.Index(names, name)
		if i < 0 {
			return cfg, fmt.Errorf("unknown part %q: want some of %s, after the flags", name, strings.Join(names, ", "))
		}
		cfg.parts = append(cfg.parts, parts[i])
	}
	if cfg.parts == nil {
		cfg.parts = parts
	}
	return cfg, nil
}

const maxFactor = 300
