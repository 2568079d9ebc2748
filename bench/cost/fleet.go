//go:build linux

package main

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/child"
	"github.com/edgeproxy/edgeproxy/bench/internal/figures"
)

const (
	fleetProcesses = 3 // before the join
	backendsPerApp = 10
)

var fleetFigures = []figures.Figure{
	{Key: "rest.cpu", Title: "a process at rest: CPU", Unit: "% of a core", Digits: 2},
	{Key: "rest.memory", Title: "  anonymous memory", Unit: "MB"},
	{Key: "rest.sent", Title: "  traffic", Unit: "KB/s", Digits: 1},
	{Key: "rest.written", Title: "  written to disk", Unit: "KB/s", Digits: 1},
	{Key: "lone.cpu", Title: "CPU of all processes: a lone change", Unit: "ms", Digits: 1},
	{Key: "stream.cpu", Title: "  one of 50 changes a second", Unit: "ms", Digits: 1},
	{Key: "option.cpu", Title: "  a drain or its end", Unit: "ms", Digits: 1},
	{Key: "add.cpu", Title: "  a new backend and its removal", Unit: "ms", Digits: 1},
	{Key: "verdict.cpu", Title: "  a new port, and its checks", Unit: "ms", Digits: 1},
	{Key: "deploy.cpu", Title: "  a backend that a deploy replaces", Unit: "ms", Digits: 1},
	{Key: "join.cpu", Title: "  a join", Unit: "ms"},
	{Key: "join.time", Title: "a new process has all backends after", Unit: "ms"},
}

// fleet is a table of numbered backends, and the processes that replicate it: POPs, or members of etcd.
type fleet interface {
	// start starts the processes and adds the backends, with the weight 1. The caller stops the processes, also after an error.
	start(ctx context.Context) error
	// join starts a further process.
	join(ctx context.Context) error
	processes() []*child.Process
	// setWeight changes a backend at the first process.
	setWeight(ctx context.Context, backend, weight int) error
	// awaitWeight waits until each process serves the backend with this weight.
	awaitWeight(ctx context.Context, backend, weight int) error
}

var fleetKinds = map[string]func(context.Context, *fleetRun) error{
	"etcd": func(ctx context.Context, r *fleetRun) error {
		return r.measure(ctx, newEtcdFleet(r.cfg), r.measureChanges)
	},
	"rows": func(ctx context.Context, r *fleetRun) error {
		return newPOPFleet(r.cfg, "off").measure(ctx, r)
	},
	"checks": func(ctx context.Context, r *fleetRun) error {
		return newPOPFleet(r.cfg, "tcp").measure(ctx, r)
	},
	"served": measureServed,
	"agents": measureAgents,
}

// findFleets splits comma-separated keys of fleetKinds.
func findFleets(keys string) ([]string, error) {
	kinds := strings.Split(keys, ",")
	for _, kind := range kinds {
		if fleetKinds[kind] == nil {
			return nil, fmt.Errorf("-fleets %q: want etcd, rows, checks, served or agents", kind)
		}
	}
	return kinds, nil
}

func measureFleets(ctx context.Context, cfg config) (report, error) {
	r := report{figures: fleetFigures, cases: cfg.fleets, values: figures.Values{}}
	for _, kind := range cfg.fleets {
		progress("%s: %d backends", kind, cfg.backends)
		run := &fleetRun{cfg: cfg, record: func(key string, v float64) { r.values.Add(key, kind, v) }}
		run.cfg.dir = filepath.Join(cfg.dir, kind)
		if err := fleetKinds[kind](ctx, run); err != nil {
			return r, fmt.Errorf("%s: %w", kind, err)
		}
	}
	return r, nil
}

// fleetRun is the measurement of one fleet.
type fleetRun struct {
	cfg    config
	record recorder
	fleet  fleet
	rest   usage
	writes int // so far

	lastBackend, lastWeight int // of the last write
}

// measure starts the fleet, and measures its rest, the rounds of work, and a join.
func (r *fleetRun) measure(ctx context.Context, f fleet, work func(context.Context) error) error {
	r.fleet, r.lastBackend, r.lastWeight = f, r.cfg.backends-1, 1
	defer func() { stopAll(f.processes()) }()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // ends the agents before the POPs
	if err := f.start(ctx); err != nil {
		return err
	}
	if err := r.awaitLastWrite(ctx); err != nil {
		return err
	}
	if err := r.measureRest(ctx); err != nil {
		return err
	}
	for range r.cfg.rounds {
		if err := work(ctx); err != nil {
			return err
		}
	}
	return r.measureJoin(ctx)
}

func (r *fleetRun) awaitLastWrite(ctx context.Context) error {
	return r.fleet.awaitWeight(ctx, r.lastBackend, r.lastWeight)
}

func (r *fleetRun) measureRest(ctx context.Context) (err error) {
	if err := pause(ctx, r.cfg.idleWindow/4); err != nil { // for the work that follows a start
		return err
	}
	if r.rest, err = usageDuring(r.fleet, func() error { return pause(ctx, r.cfg.idleWindow) }); err != nil {
		return err
	}
	processSeconds := fleetProcesses * r.rest.elapsed.Seconds()
	r.record("rest.cpu", 100*r.rest.cores()/fleetProcesses)
	r.record("rest.sent", r.rest.sent/1000/processSeconds)
	r.record("rest.written", r.rest.written/1000/processSeconds)
	megabytes, err := anonymousMemory(r.fleet.processes()[1])
	r.record("rest.memory", megabytes)
	return err
}

// write makes the write with this number, and returns the backend and the weight by which it can be recognised.
type write func(ctx context.Context, number int) (backend, weight int, err error)

func (r *fleetRun) measureChanges(ctx context.Context) error {
	if err := r.measureWrites(ctx, "lone.cpu", singlesPerSecond, r.changeWeight); err != nil {
		return err
	}
	return r.measureWrites(ctx, "stream.cpu", changesPerSecond, r.changeWeight)
}

func (r *fleetRun) changeWeight(ctx context.Context, number int) (backend, weight int, err error) {
	backend, weight = number%r.cfg.backends, firstWeight+number/r.cfg.backends
	return backend, weight, r.fleet.setWeight(ctx, backend, weight)
}

// measureWrites records the CPU time for each write of one window. A write waits for the one before it. Otherwise
// a slow program would apply many at once, and look cheap.
func (r *fleetRun) measureWrites(ctx context.Context, key string, perSecond int, write write) error {
	interval := time.Second / time.Duration(perSecond)
	n := max(1, int(r.cfg.window/interval))
	used, err := usageDuring(r.fleet, func() (err error) {
		for range n {
			next := time.Now().Add(interval)
			if r.lastBackend, r.lastWeight, err = write(ctx, r.writes); err != nil {
				return err
			}
			r.writes++
			if err := pause(ctx, time.Until(next)); err != nil {
				return err
			}
		}
		return r.awaitLastWrite(ctx)
	})
	r.record(key, milliseconds(used.cpuAbove(r.rest))/float64(n))
	return err
}

func (r *fleetRun) measureJoin(ctx context.Context) error {
	used, err := usageDuring(r.fleet, func() error {
		if err := r.fleet.join(ctx); err != nil {
			return err
		}
		return r.awaitLastWrite(ctx)
	})
	r.record("join.cpu", milliseconds(used.cpu))
	r.record("join.time", milliseconds(used.elapsed))
	return err
}

func backendID(i int) string  { return fmt.Sprint("b-", i) }
func backendApp(i int) string { return fmt.Sprint("app-", i/backendsPerApp) }
func backendIP(i int) string  { return fmt.Sprintf("127.%d.%d.%d", 200+i>>16, byte(i>>8), byte(i)) }
