//go:build linux

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/bench/internal/figures"
	"golang.org/x/sync/errgroup"
)

const (
	changesPerSecond = 50
	singlesPerSecond = 2
	fanoutLimit      = 32               // the default; a larger mesh closes most streams of its start
	idleAfter        = 6 * time.Second  // a POP ticks less often 5 s after its last work
	neighboursAfter  = 32 * time.Second // streams that are not needed end after 30 s
)

var meshFigures = []figures.Figure{
	{Key: "idle.cpu", Title: "idle POP: CPU", Unit: "% of a core", Digits: 2},
	{Key: "idle.sockets", Title: "  sockets", Digits: 1},
	{Key: "idle.bytes", Title: "  sent", Unit: "B/s"},
	{Key: "single.p50", Title: "a single change acts everywhere: p50", Unit: "ms"},
	{Key: "writer.p50", Title: "50 a second at one POP: p50", Unit: "ms"},
	{Key: "writer.p99", Title: "  p99", Unit: "ms"},
	{Key: "writer.cpu", Title: "  CPU of a POP", Unit: "% of a core", Digits: 2},
	{Key: "change.p50", Title: "50 a second at the POPs in turn: p50", Unit: "ms"},
	{Key: "change.p99", Title: "  p99", Unit: "ms"},
	{Key: "change.cpu", Title: "  CPU of a POP", Unit: "% of a core", Digits: 2},
}

func measureMeshes(ctx context.Context, cfg config) (report, error) {
	r := report{figures: meshFigures, values: figures.Values{}}
	for i, pops := range cfg.pops {
		name := fmt.Sprintf("%d POPs", pops)
		r.cases = append(r.cases, name)
		if err := measureMesh(ctx, cfg, i+1, pops, func(key string, v float64) { r.values.Add(key, name, v) }); err != nil {
			return r, fmt.Errorf("%s: %w", name, err)
		}
	}
	return r, nil
}

// recorder keeps the value of a figure.
type recorder func(key string, value float64)

func measureMesh(ctx context.Context, cfg config, network, pops int, record recorder) error {
	progress("%d POPs: starting", pops)
	m, err := startMesh(ctx, cfg, network, pops, fewBackends)
	defer m.stop()
	if err != nil {
		return err
	}
	settle := idleAfter
	if pops > fanoutLimit {
		settle = neighboursAfter
	}
	if err := pause(ctx, settle); err != nil {
		return err
	}
	progress("%d POPs: idle", pops)
	if err := m.measureIdle(ctx, cfg.window, record); err != nil {
		return err
	}
	weight := firstWeight
	for _, w := range []workload{{"single", singlesPerSecond, pops}, {"writer", changesPerSecond, 1}, {"change", changesPerSecond, pops}} {
		progress("%d POPs: %d changes a second at %d of them", pops, w.perSecond, w.writers)
		c := &changes{all: make([]change, max(1, int(cfg.window.Seconds()*float64(w.perSecond)))), firstWeight: weight}
		if err := m.measureChanges(ctx, w, c, record); err != nil {
			return err
		}
		weight += len(c.all)
	}
	return nil
}

// workload says how often changes are made, and at how many POPs in turn.
type workload struct {
	key       string // prefix of its figures
	perSecond int
	writers   int
}

func (m mesh) measureIdle(ctx context.Context, window time.Duration, record recorder) error {
	before, err := loopbackBytes()
	if err != nil {
		return err
	}
	cpu, err := m.cpuPercent(func() error { return pause(ctx, window) })
	if err != nil {
		return err
	}
	after, err := loopbackBytes()
	record("idle.cpu", cpu)
	record("idle.sockets", m.sockets())
	record("idle.bytes", (after-before)/window.Seconds()/float64(len(m)))
	return err
}

// measureChanges makes the changes, and watches when each one is in force at the last POP.
func (m mesh) measureChanges(ctx context.Context, w workload, c *changes, record recorder) error {
	interval := time.Second / time.Duration(w.perSecond)
	ctx, cancel := context.WithTimeout(ctx, time.Duration(len(c.all))*interval+time.Minute)
	defer cancel()
	g, ctx := errgroup.WithContext(ctx)
	var watching sync.WaitGroup
	for _, p := range m {
		watching.Add(1)
		g.Go(func() error { return c.watch(ctx, p, watching.Done) })
	}
	watching.Wait()
	cpu, err := m.cpuPercent(func() error {
		began := time.Now()
		for i := range c.all {
			if pause(ctx, time.Until(began.Add(time.Duration(i)*interval))) != nil {
				break
			}
			g.Go(func() error { return c.make(ctx, m[i%w.writers], i) })
		}
		return g.Wait()
	})
	delays := c.sortedDelays()
	record(w.key+".p50", milliseconds(delays[len(delays)/2]))
	record(w.key+".p99", milliseconds(delays[len(delays)*99/100]))
	record(w.key+".cpu", cpu)
	return err
}

// changes are the changes of one measurement. Number i gives backend i % fewBackends the weight firstWeight + i.
type changes struct {
	firstWeight int

	mu  sync.Mutex
	all []change
}

const firstWeight = 2

type change struct {
	requested time.Time
	inForce   time.Time // at the last POP so far
}

func (c *changes) make(ctx context.Context, p *pop, i int) error {
	c.mu.Lock()
	c.all[i].requested = time.Now()
	c.mu.Unlock()
	_, err := p.api.UpdateBackend(ctx, fmt.Sprintf("b-%d", i%fewBackends), api.Patch{Weight: new(int64(c.firstWeight + i))})
	return err
}

// watch notes when changes are in force at a POP, until all are. It calls onReady once: when it is watching, or has failed.
func (c *changes) watch(ctx context.Context, p *pop, onReady func()) error {
	onReady = sync.OnceFunc(onReady)
	defer onReady()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	seen := map[int]bool{}
	err := p.api.Watch(ctx, "", api.WatchFilter{Kinds: []string{"backend"}}, func(e api.Event) error {
		if e.Type == "ready" {
			onReady()
		}
		if e.Type != "change" {
			return nil
		}
		var state api.BackendState
		err := json.Unmarshal(e.State, &state)
		if c.note(int(state.Weight)-c.firstWeight, seen); len(seen) == len(c.all) {
			cancel()
		}
		return err
	})
	if len(seen) < len(c.all) {
		return fmt.Errorf("the POP at %s has %d of %d changes: %v", p.ip, len(seen), len(c.all), err)
	}
	return nil
}

// note records that a POP has this change now. It also counts for earlier changes of the same backend.
func (c *changes) note(number int, seen map[int]bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := number; i >= 0 && !seen[i]; i -= fewBackends {
		seen[i], c.all[i].inForce = true, time.Now()
	}
}

func (c *changes) sortedDelays() (delays []time.Duration) {
	for _, one := range c.all {
		delays = append(delays, one.inForce.Sub(one.requested))
	}
	slices.Sort(delays)
	return delays
}
