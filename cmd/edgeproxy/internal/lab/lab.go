// Package lab runs a whole mesh on this machine, with clients and faults, and checks that it serves
// every client.
//
//	report, err := lab.Run(ctx, lab.Config{Duration: 20 * time.Second})
//	report.OK() // every invariant held
//
// By default there are three POPs and nine backends, all in this process and on loopback. Each POP
// has its own sockets, directory and routing.db. The clients send PROXY headers with public
// addresses from all continents.
//
// A script of steps changes the mesh: a backend is killed, a crowd meets a limit, a POP is cut off,
// a region is drained, a POP joins. After each step the lab checks its effects. It trusts only what it
// has seen itself at clients, backends and databases, and not what a POP reports about itself.
//
//	testbed   POPs, backends, and the network between the POPs
//	history   what the lab has done to the backends, and so which region must serve a client
//	traffic   clients; stats counts their connections, and probe measures times
//	website   an HTTP service and its visitors
//	scenario  the steps with their checks
//	report    all results, for programs and for people
//
// When Run returns, no goroutine, socket or file of the lab is left. If a lab is killed, the next
// one removes its files. The lab is no benchmark, because clients, POPs and backends share the CPUs.
package lab

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/geo/mmdb"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/rs/zerolog"
)

// Config describes a run. The zero value is a run with the defaults.
type Config struct {
	Duration time.Duration // minimum time; 0 means 20 s, or as long as Script or Keys take
	POPs     int           // at the start; 0 means 3
	Backends int           // at the start; 0 means 9
	Users    int           // number of connections at the same time; 0 means 40
	Seed     uint64        // for random choices; 0 means a random seed
	Script   []Step        // nil means the parts of the default script that fit into Duration
	Keys     <-chan Step   // steps that a user requests, instead of a script; the lab ends when the channel is closed
	Log      zerolog.Logger

	Say  func(at time.Duration, line string) // called for each event; may be nil
	Show func(*Report)                       // called four times a second; may be nil
}

const (
	defaultDuration = 20 * time.Second
	maxPOPs         = 8
	maxBackends     = 64
	maxUsers        = 100
	showInterval    = 250 * time.Millisecond
)

// withDefaults replaces zero values by the defaults.
func (c Config) withDefaults() Config {
	if c.Duration == 0 && c.Script == nil && c.Keys == nil {
		c.Duration = defaultDuration
	}
	c.POPs, c.Backends, c.Users = cmp.Or(c.POPs, 3), cmp.Or(c.Backends, 9), cmp.Or(c.Users, 40)
	if c.Seed == 0 {
		c.Seed = rand.Uint64()>>32 + 1
	}
	if c.Say == nil {
		c.Say = func(time.Duration, string) {}
	}
	if c.Show == nil {
		c.Show = func(*Report) {}
	}
	return c
}

// Validate returns an error that lists all problems of the configuration.
func (c Config) Validate() error {
	c = c.withDefaults()
	var errs []error
	if c.Duration < 0 {
		errs = append(errs, fmt.Errorf("duration %s: must be more than 0", c.Duration))
	}
	for _, n := range []struct {
		name       string
		value, max int
	}{{"POPs", c.POPs, maxPOPs}, {"backends", c.Backends, maxBackends}, {"concurrent users", c.Users, maxUsers}} {
		if n.value < 1 || n.value > n.max {
			errs = append(errs, fmt.Errorf("the lab cannot run with %d %s: the number must be 1 to %d", n.value, n.name, n.max))
		}
	}
	if errs != nil {
		return errors.Join(errs...)
	}
	// The lab does not test overload. So the backends must have room for all clients, even if one of
	// them is dead, a region is drained and there is a crowd.
	each := c.Backends / min(c.POPs, len(regions))
	if room := hardLimit / 2 * max(1, each-1); c.Users > room {
		return fmt.Errorf("%d concurrent users could overload a region of %d backends (hard limit %d each) if one backend fails: use at most %d users", c.Users, each, hardLimit, room)
	}
	return nil
}

// labRun is the state of one call of Run.
type labRun struct {
	cfg         Config
	start       time.Time
	table       *geo.Table
	testbed     *testbed
	stats       *stats
	probe       *probe
	scenario    *scenario
	sayMu       sync.Mutex
	steps       []Step
	notPlayed   []string // parts of the default script that did not fit, with the reason
	interrupted bool
}

// Run runs a lab and returns its observations. If ctx ends early, the report covers the time until
// then. Run returns an error if the lab cannot start, a step is impossible, or a POP fails. An
// invariant that does not hold is no error: see Report.OK.
func Run(ctx context.Context, cfg Config) (report *Report, err error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg = cfg.withDefaults()
	r := &labRun{cfg: cfg, start: time.Now(), stats: newStats()}
	dir, err := newTempDir()
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, dir.remove()) }()

	labCtx, endLab := context.WithCancelCause(context.WithoutCancel(ctx))
	var running sync.WaitGroup
	defer running.Wait()
	defer endLab(nil)
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	fail := func(err error) { stop(&failure{err}) }

	r.testbed = newTestbed(labCtx, cfg, dir.path, &running, fail)
	defer func() { err = errors.Join(err, r.testbed.close()) }()
	if err := r.prepare(); err != nil {
		return nil, err
	}
	if err := r.testbed.build(ctx, cfg.POPs, cfg.Backends); err != nil {
		return nil, errors.Join(err, failureOf(ctx))
	}
	err = r.play(ctx)
	return r.report(), errors.Join(err, failureOf(ctx), r.testbed.network.failure())
}

// failure is the cause with which Run cancels its context if a part of the lab has failed.
type failure struct{ error }

// failureOf returns the error that has ended the lab, or nil if it has ended normally or was
// interrupted.
func failureOf(ctx context.Context) error {
	if f, ok := errors.AsType[*failure](context.Cause(ctx)); ok {
		return f.error
	}
	return nil
}

// prepare creates everything that runs in the testbed: traffic, measurements and the scenario. It
// starts nothing.
func (r *labRun) prepare() error {
	if r.steps = r.cfg.Script; r.steps == nil && r.cfg.Keys == nil {
		r.steps, r.notPlayed = defaultScript(r.cfg.Duration, r.cfg.POPs, r.cfg.Backends)
	}
	var err error
	if r.table, err = geo.NewTable(nil); err != nil {
		return err
	}
	resolver, err := mmdb.New(mmdb.Config{}, r.table)
	if err != nil {
		return err
	}
	clients, err := locateClients(resolver)
	if err != nil {
		return err
	}
	t := &traffic{testbed: r.testbed, clients: clients, resolver: resolver, stats: r.stats, seed: r.cfg.Seed}
	random := func(stream uint64) *rand.Rand { return rand.New(rand.NewPCG(r.cfg.Seed, 1<<32+stream)) }
	r.probe = &probe{testbed: r.testbed, traffic: t, rand: random, isInteractive: r.cfg.Keys != nil}
	r.scenario = &scenario{
		testbed: r.testbed, stats: r.stats, traffic: t, rand: random(0), say: r.say, start: r.start,
		backendsPerPOP: max(1, r.cfg.Backends/r.cfg.POPs),
		fullShareAt:    map[string]time.Time{}, returning: map[string]*counter{}, drained: map[geo.Region]*counter{},
	}
	return nil
}

// play starts traffic and measurements, runs all steps, and stops everything in the reverse order.
func (r *labRun) play(ctx context.Context) error {
	r.say("%d POPs and %d backends are up; starting clients from %d countries, seed %d",
		len(r.testbed.allPOPs()), len(r.testbed.allBackends()), len(r.probe.traffic.clients), r.cfg.Seed)
	shown := r.testbed.shownPOP()
	r.say("web page of %s: %s", shown.name, shown.pageURL())
	r.say("its database: %s", shown.dbPath)
	r.say("for its requests and history, the page needs: edgeproxy token add me --role admin --api %s", shown.node.Addrs().API)
	r.say("try the web app: curl -k --haproxy-protocol https://%s", r.testbed.website.addr)
	trafficCtx, stopTraffic := context.WithCancel(ctx)
	var g sync.WaitGroup
	defer g.Wait()
	defer stopTraffic()
	g.Go(func() { r.probe.traffic.run(trafficCtx, r.cfg.Users) })
	g.Go(func() { r.probe.measureLatency(trafficCtx) })
	g.Go(func() { r.probe.measurePropagation(trafficCtx) })
	g.Go(func() { r.testbed.website.run(trafficCtx, r.probe.traffic.clients) })
	g.Go(func() { r.show(trafficCtx) })

	end := time.NewTimer(r.cfg.Duration)
	defer end.Stop()
	r.scenario.checkCache(ctx, r.probe.traffic.clients)
	err := r.playScript(ctx)
	select {
	case <-end.C:
	case <-ctx.Done():
	}
	if err == nil {
		r.scenario.finish(ctx)
		r.probe.finish(ctx)
		r.probe.traffic.finish(ctx)
		r.testbed.website.visit(ctx, r.probe.traffic.clients[0]) // so that a short lab has a result too
	}
	stopTraffic()
	g.Wait()
	r.interrupted = ctx.Err() != nil
	if err == nil && !r.interrupted {
		r.scenario.checkDatabases(ctx)
		r.interrupted = ctx.Err() != nil
	}
	return err
}

// playScript runs all steps of the script, or those from Config.Keys.
func (r *labRun) playScript(ctx context.Context) error {
	if r.cfg.Keys != nil {
		return r.playKeys(ctx)
	}
	for _, step := range r.steps {
		if ctx.Err() != nil {
			return nil
		}
		if err := r.scenario.runStep(ctx, step); err != nil && ctx.Err() == nil {
			return err
		}
	}
	return nil
}

// playKeys runs the steps from Config.Keys one after the other, until the channel is closed. An
// impossible step is only reported with Config.Say.
func (r *labRun) playKeys(ctx context.Context) error {
	for {
		select {
		case step, ok := <-r.cfg.Keys:
			if !ok {
				return nil
			}
			if err := r.scenario.runStep(ctx, r.scenario.toggle(step)); err != nil && ctx.Err() == nil {
				r.say("cannot %v", err)
			}
		case <-ctx.Done():
			return nil
		}
	}
}

// show calls Config.Show with a new report every showInterval, until ctx ends.
func (r *labRun) show(ctx context.Context) {
	for loops.Sleep(ctx, showInterval) {
		r.scenario.checkReturned(ctx)
		report, shown := r.report(), r.testbed.shownPOP()
		report.pageURL, report.dbPath = shown.pageURL(), shown.dbPath
		r.cfg.Show(report)
	}
}

// say calls Config.Say with one line.
func (r *labRun) say(format string, args ...any) {
	r.sayMu.Lock()
	defer r.sayMu.Unlock()
	r.cfg.Say(time.Since(r.start), fmt.Sprintf(format, args...))
}
