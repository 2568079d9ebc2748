//go:build linux

// Command cost measures from outside how the cost of a POP grows with the mesh and with its tables.
//
//	go run ./bench/cost mesh                          # meshes of 3, 10 and 40 POPs
//	go run ./bench/cost table                         # 100 and 100,000 backends; 100,000 client rules
//	go run ./bench/cost aged                          # a fresh mesh, and one that has had 100,000 POPs
//	go run ./bench/cost fleet                         # 2,000 backends with checks and agents; etcd as a peer
//	go run ./bench/cost -edgeproxy ./older mesh       # any binary
//	go run ./bench/cost -before ./a,./b mesh          # these too, and the ratio of each figure
//
// Each takes three to eight minutes. The POPs are processes of the binary. They run in a network namespace of
// their own, so that its loopback interface counts only their traffic.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/child"
	"github.com/edgeproxy/edgeproxy/bench/internal/figures"
	"golang.org/x/sys/unix"
)

// dirVariable is set for the process that measures inside the namespace. It names the directory for its files.
const dirVariable = "EDGEPROXY_BENCH_DIR"

const maxPOPs = 200

var measures = map[string]func(context.Context, config) (report, error){
	"mesh": measureMeshes, "table": measureTables, "aged": measureAged, "fleet": measureFleets,
}

// config has the settings of a run.
type config struct {
	measure    string   // a key of measures
	edgeproxy  string   // path of the binary
	before     []string // paths of binaries to compare it with
	pops       []int    // sizes of the meshes
	rows       int      // of the large tables
	ended      int      // POPs of the aged mesh
	rounds     int      // of each workload in a mesh
	backends   int      // of a fleet
	fleets     []string // keys of fleetKinds
	workloads  []workload
	window     time.Duration
	idleWindow time.Duration // the default includes a check of the tables and a stability round
	json       bool
	dir        string
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	err := run(ctx, os.Args[1:], os.Stdout)
	stop()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && err == error(exit) {
		os.Exit(1) // the process in the namespace has printed the reason
	}
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "cost:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string, out io.Writer) error {
	cfg, err := parseFlags(args)
	if err != nil {
		return err
	}
	if cfg.dir = os.Getenv(dirVariable); cfg.dir == "" {
		return runInNamespace(ctx, cfg, args, out)
	}
	if err := child.SetLoopbackUp(); err != nil {
		return err
	}
	if err := errors.Join(startServer(serverPort, false), startServer(probePort, true)); err != nil {
		return err
	}
	for _, binary := range append(cfg.before, cfg.edgeproxy) {
		if err := dropFromPageCache(binary); err != nil {
			return err
		}
	}
	measure := measures[cfg.measure]
	r, err := measure(ctx, cfg)
	if err != nil {
		return err
	}
	for _, binary := range cfg.before {
		progress("the same with %s", binary)
		cfg.edgeproxy, cfg.dir = binary, filepath.Join(cfg.dir, "before")
		before, err := measure(ctx, cfg)
		if err != nil {
			return err
		}
		r.compareWith(before, filepath.Base(binary))
	}
	if cfg.json {
		return figures.WriteJSON(out, r.values)
	}
	return figures.WriteAligned(out, r.lines())
}

func parseFlags(args []string) (cfg config, err error) {
	flags := flag.NewFlagSet("cost [flags] mesh|table|aged|fleet", flag.ContinueOnError)
	flags.StringVar(&cfg.edgeproxy, "edgeproxy", "", "path of a built edgeproxy (default: build ./cmd/edgeproxy)")
	flags.Func("before", "`paths` of other builds to measure afterwards, for ratios; comma-separated", func(paths string) error {
		cfg.before = strings.Split(paths, ",")
		return nil
	})
	flags.IntVar(&cfg.rounds, "rounds", 1, "rounds of changes in each mesh; the table has their median")
	keys := flags.String("changes", "single,writer,sqlite,change", "kinds of changes in each mesh, comma-separated")
	pops := flags.String("pops", "3,10,40", "sizes of the meshes, comma-separated")
	flags.IntVar(&cfg.rows, "rows", 100_000, "backends, and client rules, in the large tables")
	flags.IntVar(&cfg.ended, "ended", 100_000, "POPs that the aged mesh has had")
	flags.IntVar(&cfg.backends, "backends", 2000, "backends in a fleet")
	fleets := flags.String("fleets", "etcd,rows,checks,served,agents", "kinds of fleets, comma-separated")
	flags.DurationVar(&cfg.window, "window", 5*time.Second, "length of one measurement under load")
	flags.DurationVar(&cfg.idleWindow, "idle", 90*time.Second, "length of the measurement of idle POPs")
	flags.BoolVar(&cfg.json, "json", false, "print JSON with the figures of every round instead of the table")
	if err := flags.Parse(args); err != nil {
		return cfg, err
	}
	switch cfg.measure = flags.Arg(0); {
	case flags.NArg() != 1 || measures[cfg.measure] == nil:
		return cfg, errors.New("want mesh, table, aged or fleet after the flags; run with -help for the flags")
	case cfg.rows <= fewBackends || cfg.rows > 120_000:
		return cfg, fmt.Errorf("-rows %d: want %d to 120000", cfg.rows, fewBackends+1)
	case cfg.ended < listLength || cfg.ended > 1_000_000:
		return cfg, fmt.Errorf("-ended %d: want %d to 1000000", cfg.ended, listLength)
	case cfg.backends < 1 || cfg.backends > 100_000:
		return cfg, fmt.Errorf("-backends %d: want 1 to 100000", cfg.backends)
	case cfg.rounds < 1 || cfg.rounds > 100:
		return cfg, fmt.Errorf("-rounds %d: want 1 to 100", cfg.rounds)
	case cfg.window < 100*time.Millisecond || cfg.window > 10*time.Minute:
		return cfg, fmt.Errorf("-window %s: want 100ms to 10m", cfg.window)
	case cfg.idleWindow < time.Second || cfg.idleWindow > 10*time.Minute:
		return cfg, fmt.Errorf("-idle %s: want 1s to 10m", cfg.idleWindow)
	}
	for text := range strings.SplitSeq(*pops, ",") {
		n, err := strconv.Atoi(text)
		if err != nil || n < 2 || n > maxPOPs {
			return cfg, fmt.Errorf("-pops %q: want numbers from 2 to %d", text, maxPOPs)
		}
		cfg.pops = append(cfg.pops, n)
	}
	if cfg.fleets, err = findFleets(*fleets); err != nil {
		return cfg, err
	}
	cfg.workloads, err = findWorkloads(*keys)
	return cfg, err
}

// runInNamespace builds the binary if there is none, and runs this program again in a new network namespace.
func runInNamespace(ctx context.Context, cfg config, args []string, out io.Writer) error {
	dir, err := os.MkdirTemp("", "edgeproxy-cost-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if cfg.edgeproxy == "" {
		bin := filepath.Join(dir, "edgeproxy")
		if err := child.BuildEdgeproxy(ctx, bin); err != nil {
			return err
		}
		args = append([]string{"-edgeproxy", bin}, args...)
	}
	cmd := exec.CommandContext(ctx, "/proc/self/exe", args...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), dirVariable+"="+dir), out, os.Stderr
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGTERM}
	if err = cmd.Run(); errors.Is(err, syscall.EPERM) {
		return errors.New("no right to make a network namespace: run it as root, or under unshare -r")
	}
	return err
}

// dropFromPageCache makes the kernel read a program from the disk again. On a virtual machine, a program that
// was just built or copied has taken up to half more CPU time than the same bytes from the disk.
func dropFromPageCache(program string) error {
	path, err := exec.LookPath(program)
	if err != nil {
		return err
	}
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	_ = f.Sync() // a file system that refuses it has no unwritten pages
	return unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
}

// report is a table of figures with a column for each case.
type report struct {
	figures []figures.Figure
	cases   []string
	values  figures.Values
}

// ratioPrefix begins the name of a case whose values are ratios to another binary.
const ratioPrefix = "/ "

// compareWith adds a case for each one that r has, with the ratios of its medians to those of before.
func (r *report) compareWith(before report, binary string) {
	for _, name := range before.cases {
		r.addRatios(ratioPrefix+binary+": "+name, name, before.values, name)
	}
}

// addRatios adds the case ratios: the medians of the case own, divided by those of the case other in values.
func (r *report) addRatios(ratios, own string, values figures.Values, other string) {
	r.cases = append(r.cases, ratios)
	for _, f := range r.figures {
		dividend, _ := r.values.Summary(f.Key, own)
		if divisor, ok := values.Summary(f.Key, other); ok && divisor.Median > 0 {
			r.values.Add(f.Key, ratios, dividend.Median/divisor.Median)
		}
	}
}

// lines returns the cells of the table: the median of each figure in each case.
func (r report) lines() [][]string {
	lines := [][]string{append([]string{"", ""}, r.cases...)}
	for _, f := range r.figures {
		line := []string{f.Title, f.Unit}
		for _, name := range r.cases {
			cell, digits := "", f.Digits
			if strings.HasPrefix(name, ratioPrefix) {
				digits = 2
			}
			if s, ok := r.values.Summary(f.Key, name); ok {
				cell = strconv.FormatFloat(s.Median, 'f', digits, 64)
			}
			line = append(line, cell)
		}
		lines = append(lines, line)
	}
	return lines
}

func progress(format string, args ...any) { fmt.Fprintf(os.Stderr, format+"\n", args...) }

// pause waits for d. It returns an error if ctx ends first.
func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// await calls check at this interval until it succeeds, for a minute at most.
func await(ctx context.Context, interval time.Duration, check func() error) error {
	ctx, cancel := context.WithTimeoutCause(ctx, time.Minute, errors.New("not within a minute"))
	defer cancel()
	for {
		err := check()
		if err == nil {
			return nil
		}
		if ended := pause(ctx, interval); ended != nil {
			return fmt.Errorf("%w: %w", ended, err)
		}
	}
}

func milliseconds(d time.Duration) float64 { return d.Seconds() * 1000 }
