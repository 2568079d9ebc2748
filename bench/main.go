//go:build linux

// Command bench measures edgeproxy beside HAProxy, nginx and Caddy on this machine's loopback, as proxies for TCP, TLS and HTTPS.
//
//	go run ./bench                                          # everything, over two hours
//	go run ./bench -measures requests,latency -rounds 3     # some of it
//	go run ./bench -targets haproxy,nginx -json > peers.json
//
// Each proxy, the backends and the load generator are processes of their own, so that the CPU time of each is known. The
// targets take turns within one run, because only figures of the same minute on the same machine can be compared.
//
// As root, bench runs in a network namespace of its own. There, no firewall or connection tracking affects the figures, and
// bench cannot fill the machine's table of connections.
//
// Invariants: bench uses only loopback addresses. Every wait has a limit. bench ends every child by its own pid, also when
// it fails or is interrupted; if bench is killed, the kernel ends them. All targets have the same load generator. Each has
// nine backend addresses of its own, so that its connections in TIME_WAIT do not affect the others.
//
// It does not tune the kernel, and it does not measure routing quality or gossip.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/child"
)

// config has the settings of a run: the flags, and sizes that only tests change.
type config struct {
	rounds        int
	window        time.Duration // per measure, target and round
	measures      []measure
	targets       []string // as given by -targets; empty: all that are installed
	rows          []string // of the measures overload and outliers; empty: all
	seeds         int      // in each round of the measure outliers
	parallel      int      // trials at a time
	edgeproxy     string   // path of a built binary; empty: build ./cmd/edgeproxy
	before        string   // path of an earlier build, which is measured too; or empty
	p384          bool     // the proxies' certificates have P-384 keys, not P-256
	json          bool
	sharedNetwork bool          // stay in the network namespace that bench was started in
	network       string        // the network namespace in use: "own" or "shared"
	conns         int           // connections at a time in the measures connections, resets and requests
	streams       int           // connections at a time in the measure bulk
	idleConns     int           // connections held open in the measure idle
	curveConns    int           // connections held open in the last step of the measure curve
	fewBackends   int           // backends in the first half of the measure many; the second half has 1,000 times as many
	settleTime    time.Duration // pause between opening or closing connections and reading the memory
	idleTime      time.Duration // pause between the last request of idle TLS clients and reading the memory
}

func main() {
	if role := child.Role(); role != "" {
		os.Exit(runRole(role))
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	err := run(ctx, os.Args[1:])
	stop()
	switch {
	case errors.Is(err, flag.ErrHelp):
	case err != nil:
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

// run measures and prints the results. If it ends early, it prints the results so far and returns an error.
func run(ctx context.Context, args []string) error {
	cfg, err := parseFlags(args)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "edgeproxy-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if err := raiseFileLimit(cfg.curveConns); err != nil {
		return err
	}
	targets, err := findTargets(ctx, cfg, dir)
	if err != nil {
		return err
	}
	// After the build, which may need the real network, and before the first socket.
	if cfg.network, err = useNetwork(cfg.sharedNetwork, os.Stderr); err != nil {
		return err
	}
	rig, err := newRig(cfg, dir, os.Stderr)
	if err != nil {
		return err
	}
	defer rig.close()
	fmt.Fprintf(os.Stderr, "about %s for %s; Ctrl-C prints what there is\n", estimateDuration(cfg, len(targets)), targetNames(targets))

	res, err := rig.measure(ctx, targets)
	if res != nil && len(res.values) > 0 {
		write := res.writeTable
		if cfg.json {
			write = res.writeJSON
		}
		if werr := write(os.Stdout); werr != nil && err == nil {
			err = werr
		}
	}
	if ctx.Err() != nil {
		return errors.New("interrupted")
	}
	return err
}

func parseFlags(args []string) (config, error) {
	cfg := config{conns: 64, streams: 4, idleConns: 2000, curveConns: 8000, fewBackends: 10, idleTime: 3 * time.Second, settleTime: 400 * time.Millisecond}
	flags := flag.NewFlagSet("bench", flag.ContinueOnError)
	var seconds float64
	var measures, targets, rows string
	flags.IntVar(&cfg.rounds, "rounds", 5, "rounds; in each every target is measured once")
	flags.Float64Var(&seconds, "seconds", 3, "length of one measurement")
	flags.StringVar(&measures, "measures", "", "comma-separated, default all of: "+measureNames())
	flags.StringVar(&targets, "targets", "", "comma-separated, default "+strings.Join(defaultTargets, ",")+" as far as installed; direct is the backend without a proxy")
	flags.StringVar(&rows, "rows", "", "comma-separated rows of overload and outliers, default all of: "+strings.Join(rowNames(), ","))
	flags.IntVar(&cfg.seeds, "seeds", 3, "sequences of visits in each round of outliers")
	flags.IntVar(&cfg.parallel, "parallel", 36, "sites that run at the same time in overload and outliers")
	flags.StringVar(&cfg.edgeproxy, "edgeproxy", "", "path of a built edgeproxy (default: build ./cmd/edgeproxy)")
	flags.StringVar(&cfg.before, "before", "", "path of an earlier build of edgeproxy, to measure beside it")
	flags.BoolVar(&cfg.p384, "p384", false, "give the proxies certificates with P-384 keys, as edgeproxy orders them, instead of P-256")
	flags.BoolVar(&cfg.json, "json", false, "print JSON with the figures of every round instead of the table")
	flags.BoolVar(&cfg.sharedNetwork, "shared-network", false, "stay in this network namespace, where firewalls and connection tracking weigh on the figures")
	if err := flags.Parse(args); err != nil {
		return cfg, err
	}
	if flags.NArg() > 0 {
		return cfg, fmt.Errorf("unexpected argument %q; run with -help for the flags", flags.Arg(0))
	}
	if cfg.rounds < 1 || cfg.rounds > 1000 {
		return cfg, fmt.Errorf("-rounds %d: want 1 to 1000", cfg.rounds)
	}
	if !(seconds >= 0.05 && seconds <= 600) { // also NaN
		return cfg, fmt.Errorf("-seconds %g: want 0.05 to 600", seconds)
	}
	cfg.window = time.Duration(seconds * float64(time.Second))
	var err error
	if cfg.measures, err = pickMeasures(splitList(measures)); err != nil {
		return cfg, err
	}
	cfg.targets, cfg.rows = splitList(targets), splitList(rows)
	return cfg, cfg.checkTrials()
}

func (cfg config) checkTrials() error {
	if cfg.seeds < 1 || cfg.seeds > 100 {
		return fmt.Errorf("-seeds %d: want 1 to 100", cfg.seeds)
	}
	if cfg.parallel < 1 {
		return fmt.Errorf("-parallel %d: want at least 1", cfg.parallel)
	}
	for _, name := range cfg.rows {
		if !slices.Contains(rowNames(), name) {
			return fmt.Errorf("unknown row %q; there are %s", name, strings.Join(rowNames(), ", "))
		}
	}
	return nil
}

// splitList returns the elements of a comma-separated list, or none if it is empty.
func splitList(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == ' ' })
}

// estimateDuration returns roughly how long a run takes: a window for each windowed measure, and a second for each other one.
func estimateDuration(cfg config, targets int) time.Duration {
	var round time.Duration
	for _, m := range cfg.measures {
		switch {
		case m.windowed:
			round += (cfg.window + warmUpTime(cfg.window)) * time.Duration(targets)
		case m.length != nil:
			round += m.length(cfg, targets)
		default:
			round += time.Second * time.Duration(targets)
		}
	}
	return (round * time.Duration(cfg.rounds)).Round(time.Second)
}
