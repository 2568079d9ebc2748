//go:build linux

// Command deploy counts the requests that fail in a good and in a bad release. It compares "edgeproxy deploy" with
// the method of kamal-proxy, done by HAProxy's runtime API.
//
//	sudo go run ./bench/deploy   # 1 minute
//
// Each target and release gets a site: a host with a proxy and two versions of an app. All sites run at the same time.
// The proxies are processes; the apps and the clients are in this one.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"runtime"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/child"
	"github.com/edgeproxy/edgeproxy/bench/internal/figures"
	"golang.org/x/sync/errgroup"
)

// config has the command-line flag, and times that only tests change.
type config struct {
	edgeproxy     string
	before, after time.Duration // for which clients come before and after the start of a release
	watch         time.Duration // of "edgeproxy deploy"
}

func main() {
	runtime.GOMAXPROCS(32) // each dial has a thread of its own; on a busy machine, waking those must not hold up the apps
	child.Main("deploy", parseFlags, run)
}

func parseFlags(args []string) (config, error) {
	cfg := config{before: 10 * time.Second, after: 40 * time.Second, watch: 30 * time.Second}
	flags := flag.NewFlagSet("deploy", flag.ContinueOnError)
	flags.StringVar(&cfg.edgeproxy, "edgeproxy", "", "path of a built edgeproxy (default: build ./cmd/edgeproxy)")
	err := flags.Parse(args)
	if err == nil && flags.NArg() > 0 {
		err = fmt.Errorf("unexpected argument %q; run with -help for the flags", flags.Arg(0))
	}
	return cfg, err
}

// run measures and prints the results.
func run(ctx context.Context, cfg config, out io.Writer) error {
	sites, err := measure(ctx, cfg)
	if err != nil {
		return err
	}
	lines := [][]string{{"target", "release", "requests", "failed", "served by the new version", "lag"}}
	for _, s := range sites {
		lines = append(lines, []string{s.target, s.release, fmt.Sprint(s.sent), fmt.Sprint(s.failed.Load()), fmt.Sprint(s.servedByNew.Load()),
			s.lag.Round(time.Millisecond).String()})
	}
	return figures.WriteAligned(out, lines)
}

// measure returns the sites after their releases.
func measure(ctx context.Context, cfg config) ([]*site, error) {
	dir, err := os.MkdirTemp("", "edgeproxy-deploy-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	cfg.edgeproxy, err = child.EnsureEdgeproxy(ctx, cfg.edgeproxy, dir)
	if err != nil {
		return nil, err
	}
	var sites []*site
	group, ctx := errgroup.WithContext(ctx)
	for _, release := range []string{"good", "bad"} {
		for _, target := range []string{"edgeproxy", "haproxy"} {
			s := &site{config: cfg, target: target, release: release}
			sites = append(sites, s)
			group.Go(func() error { return s.run(ctx, dir) })
		}
	}
	return sites, group.Wait()
}
