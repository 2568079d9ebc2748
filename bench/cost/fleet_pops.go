//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/bench/internal/child"
)

// insertFleet adds ?1 backends at the port ?2, in apps of ?3. It agrees with backendID, backendApp and backendIP.
const insertFleet = countTo + `INSERT INTO backends (id, app, region, wg_ip, port, healthy, weight, soft_limit, hard_limit)
	SELECT 'b-' || i, 'app-' || (i / ?3), 'sa', printf('127.%d.%d.%d', 200 + (i >> 16), (i >> 8) % 256, i % 256), ?2, 1, 1, 100, 0 FROM n`

const otherChangesPerSecond = 20

// popFleet implements fleet with a mesh.
type popFleet struct {
	cfg      config
	settings []string
	mesh     mesh
}

func newPOPFleet(cfg config, healthCheck string) *popFleet {
	return &popFleet{cfg: cfg, settings: []string{newKeySetting(), "HEALTH_CHECK=" + healthCheck, "ALLOW_BACKENDS=127.192.0.0/10"}}
}

func (f *popFleet) measure(ctx context.Context, r *fleetRun) error {
	return r.measure(ctx, f, func(ctx context.Context) error { return f.measureAllChanges(ctx, r) })
}

// measureAllChanges also measures the kinds of changes that etcd does not tell apart.
func (f *popFleet) measureAllChanges(ctx context.Context, r *fleetRun) error {
	err := r.measureChanges(ctx)
	kinds := map[string]func(ctx context.Context, number int) error{"option.cpu": f.drain, "add.cpu": f.addAndRemove, "verdict.cpu": f.movePort}
	for _, key := range slices.Sorted(maps.Keys(kinds)) {
		number := 0
		err = errors.Join(err, r.measureWrites(ctx, key, otherChangesPerSecond, func(ctx context.Context, _ int) (backend, weight int, err error) {
			number++
			return r.lastBackend, r.lastWeight, kinds[key](ctx, number-1)
		}))
	}
	return err
}

// drain drains a backend if number is even. The next call ends that.
func (f *popFleet) drain(ctx context.Context, number int) error {
	_, err := f.mesh[0].api.UpdateBackend(ctx, backendID(number/2%f.cfg.backends), api.Patch{Draining: new(number%2 == 0)})
	return err
}

// movePort gives a backend a closed port if number is even, so that its check fails. The next call restores it.
func (f *popFleet) movePort(ctx context.Context, number int) error {
	port := []int64{closedPort, serverPort}[number%2]
	_, err := f.mesh[0].api.UpdateBackend(ctx, backendID(number/2%f.cfg.backends), api.Patch{Port: &port})
	return err
}

func (f *popFleet) addAndRemove(ctx context.Context, number int) error {
	i := f.cfg.backends + number
	set := api.Patch{ID: new(backendID(i)), App: new(backendApp(number % f.cfg.backends)), IP: new(backendIP(i)), Port: new(int64(serverPort)), Region: new("sa")}
	if _, err := f.mesh[0].api.CreateBackend(ctx, set); err != nil {
		return err
	}
	return f.mesh[0].api.DeleteBackend(ctx, *set.ID)
}

func (f *popFleet) start(ctx context.Context) error {
	for range fleetProcesses {
		if err := f.join(ctx); err != nil {
			return err
		}
	}
	if err := f.mesh[0].exec(ctx, insertFleet, f.cfg.backends, serverPort, backendsPerApp); err != nil {
		return err
	}
	return f.mesh.await(ctx, func(p *pop) error { return p.checkRows(ctx, "backends", f.cfg.backends) })
}

func (f *popFleet) join(ctx context.Context) error {
	p, err := startPOP(ctx, f.cfg, fmt.Sprint("127.1.0.", len(f.mesh)+1), append(f.settings, f.mesh.joinSetting())...)
	if err == nil {
		f.mesh = append(f.mesh, p)
	}
	return err
}

func (f *popFleet) processes() []*child.Process { return f.mesh.processes() }

func (f *popFleet) setWeight(ctx context.Context, backend, weight int) error {
	_, err := f.mesh[0].api.UpdateBackend(ctx, backendID(backend), api.Patch{Weight: new(int64(weight))})
	return err
}

func (f *popFleet) awaitWeight(ctx context.Context, backend, weight int) error {
	return f.mesh.await(ctx, func(p *pop) error {
		if err := p.checkReady(ctx); err != nil {
			return err
		}
		b, err := p.api.Backend(ctx, backendID(backend))
		if err == nil && int(b.Weight) != weight {
			err = fmt.Errorf("%s has the weight %d, want %d", b.ID, b.Weight, weight)
		}
		return err
	})
}
