package lab

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
)

// testbed is the mesh and its backends. The scenario changes it and clients use it.
type testbed struct {
	network *network

	// These functions start a POP or a backend, which runs until the end of the lab.
	startPOP        func(i int, place geo.Region, join string) (*pop, error)
	startBackend    func(*backend) error
	startWebBackend func(*webBackend) error

	history stateHistory
	written writtenRows
	website website
	tickets atomic.Pointer[backend] // rushBackend; nil before the first rush

	mu       sync.Mutex
	pops     []*pop
	backends []*backend
	deaths   []*deathTime
	pending  []pendingChange
}

// pendingChange is a change that POPs that are cut off do not know yet.
type pendingChange struct {
	ids    []string
	isSeen func(p *pop, id string) bool
}

// deathTime is the time during which a backend was killed. end is zero until it is dead.
type deathTime struct {
	id         string
	start, end time.Time
}

// newTestbed returns a testbed without POPs and backends. All that it starts later runs until ctx
// ends. It calls fail if a POP ends before that.
func newTestbed(ctx context.Context, cfg Config, dir string, running *sync.WaitGroup, fail func(error)) *testbed {
	network := newNetwork(running)
	config := popConfig{dir: dir, key: newClusterKey(), network: network, log: cfg.Log}
	return &testbed{
		network: network,
		website: website{visits: map[flow]int{}},
		startPOP: func(i int, place geo.Region, join string) (*pop, error) {
			return config.start(ctx, running, i, place, join, fail)
		},
		startBackend:    func(b *backend) error { return b.start(ctx, running) },
		startWebBackend: func(b *webBackend) error { return b.serveHTTP(ctx, running) },
		history:         stateHistory{backends: map[string]*backendState{}}, written: writtenRows{rows: map[string]map[string]any{}},
	}
}

// build starts POPs and backends, and returns when all POPs are ready and know the backends.
func (t *testbed) build(ctx context.Context, pops, backends int) error {
	first, err := t.startPOP(0, "", "")
	if err != nil {
		return err
	}
	t.addPOP(first)
	var ids []string
	for i := range backends {
		regionCount := min(pops, len(regions))
		region := regions[i%regionCount]
		id := fmt.Sprintf("%s-node-%d", region, i/regionCount+1)
		if err := t.addBackend(ctx, first, id, region); err != nil {
			return err
		}
		ids = append(ids, id)
	}
	if err := t.addBeacon(ctx, first); err != nil {
		return err
	}
	if err := t.addWebsite(ctx, first, regions[:min(pops, len(regions))]); err != nil {
		return err
	}
	errs := make([]error, pops-1)
	var starting sync.WaitGroup
	for i := range errs {
		starting.Go(func() { errs[i] = t.addReadyPOP(ctx, i+1, "", first.gossip) })
	}
	starting.Wait()
	if err := errors.Join(errs...); err != nil {
		return err
	}
	slices.SortFunc(t.pops, func(a, b *pop) int { return a.index - b.index })
	return t.waitPropagated(ctx, ids, isUp(ctx))
}

// addReadyPOP starts the i-th POP, and adds it to the testbed when it is ready.
func (t *testbed) addReadyPOP(ctx context.Context, i int, place geo.Region, join string) error {
	p, err := t.startPOP(i, place, join)
	if err != nil {
		return err
	}
	if err := p.waitReady(ctx); err != nil {
		return errors.Join(err, p.db.Close())
	}
	t.addPOP(p)
	return nil
}

// join adds one more POP, which joins through seed. If its region has no backends, join starts some
// there.
func (t *testbed) join(ctx context.Context, seed *pop, place geo.Region, backends int) (*pop, error) {
	i := len(t.allPOPs())
	if i >= maxPOPs {
		return nil, fmt.Errorf("cannot add a POP: the lab has reached its limit of %d POPs", i)
	}
	if err := t.addReadyPOP(ctx, i, place, seed.gossip); err != nil {
		return nil, err
	}
	p := t.allPOPs()[i]
	if len(t.idsIn(p.region)) > 0 {
		return p, nil
	}
	var ids []string
	for n := range backends {
		id := fmt.Sprintf("%s-node-%d", p.region, n+1)
		if err := t.addBackend(ctx, p, id, p.region); err != nil {
			return nil, err
		}
		ids = append(ids, id)
	}
	return p, t.waitPropagated(ctx, ids, isUp(ctx))
}

func isUp(ctx context.Context) func(*pop, string) bool {
	return func(p *pop, id string) bool { return p.backend(ctx, id).State == "up" }
}

func (t *testbed) addPOP(p *pop) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.pops = append(t.pops, p)
}

// addBackend starts a backend and inserts its row on one POP, with the SQL of the Rust edgeProxy.
func (t *testbed) addBackend(ctx context.Context, writer *pop, id string, region geo.Region) error {
	b, err := newBackend(t.startBackend, id, region)
	if err != nil {
		return err
	}
	t.mu.Lock()
	t.backends = append(t.backends, b)
	t.mu.Unlock()
	weight := int64(1)
	if id == string(region)+"-node-1" {
		weight = 2
	}
	t.history.add(id, region)
	if err := t.insert(ctx, writer, b, app, weight); err != nil || !strings.HasSuffix(id, sameHostSuffix) {
		return err
	}
	return t.restrictToPOP(ctx, writer, id, "pop-"+string(region))
}

// sameHostSuffix is the end of the IDs of backends that only the POP on the same machine can reach.
// Other POPs reach them through that POP.
const sameHostSuffix = "-node-3"

// waitPropagated waits until isSeen returns true for every POP that is not cut off and every given
// backend. It then updates the history, or, if a POP is cut off, leaves that to waitPending.
func (t *testbed) waitPropagated(ctx context.Context, ids []string, isSeen func(p *pop, id string) bool) error {
	_, err := waitUntil(ctx, maxWait, func() bool { return t.allPOPsSee(ids, isSeen, false) })
	switch {
	case err != nil:
		return err
	case t.allPOPsSee(ids, isSeen, true):
		t.history.markPropagated(ids)
	default:
		t.mu.Lock()
		t.pending = append(t.pending, pendingChange{ids, isSeen})
		t.mu.Unlock()
	}
	return nil
}

// waitPending waits until the POPs that were cut off have the changes that were made meanwhile.
func (t *testbed) waitPending(ctx context.Context) error {
	t.mu.Lock()
	pending := t.pending
	t.pending = nil
	t.mu.Unlock()
	for _, change := range pending {
		if err := t.waitPropagated(ctx, change.ids, change.isSeen); err != nil {
			return err
		}
	}
	return nil
}

// allPOPsSee reports whether isSeen returns true for every POP and every given backend. It ignores
// POPs that are cut off, unless includeCut is true.
func (t *testbed) allPOPsSee(ids []string, isSeen func(p *pop, id string) bool, includeCut bool) bool {
	for _, p := range t.allPOPs() {
		if !includeCut && t.network.isCut(p.name) {
			continue
		}
		if slices.ContainsFunc(ids, func(id string) bool { return !isSeen(p, id) }) {
			return false
		}
	}
	return true
}

func (t *testbed) allPOPs() []*pop {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.pops)
}

// shownPOP returns the POP whose view the table shows: the first one that is not cut off.
func (t *testbed) shownPOP() *pop {
	pops := t.allPOPs()
	return pops[max(0, slices.IndexFunc(pops, func(p *pop) bool { return !t.network.isCut(p.name) }))]
}

func (t *testbed) allBackends() []*backend {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.backends)
}

func (t *testbed) pop(name string) *pop {
	for _, p := range t.allPOPs() {
		if p.name == name || p.name == "pop-"+name {
			return p
		}
	}
	return nil
}

func (t *testbed) backend(id string) *backend {
	for _, b := range t.allBackends() {
		if b.id == id {
			return b
		}
	}
	return nil
}

func (t *testbed) idsIn(region geo.Region) (ids []string) {
	for _, b := range t.allBackends() {
		if b.region == region {
			ids = append(ids, b.id)
		}
	}
	return ids
}

// nearest returns the POP that anycast would choose for a client. If several are equally near, it
// returns a random one of them. It ignores POPs in maintenance.
func (t *testbed) nearest(position geo.Vector, r *rand.Rand) *pop {
	pops := slices.DeleteFunc(t.allPOPs(), func(p *pop) bool { return p.inMaintenance.Load() })
	best := pops[0]
	ties := 1
	for _, p := range pops[1:] {
		switch d, bestDistance := p.position.Distance(position), best.position.Distance(position); {
		case d < bestDistance:
			best, ties = p, 1
		case d == bestDistance:
			if ties++; r.IntN(ties) == 0 {
				best = p
			}
		}
	}
	return best
}

// kill kills a backend and records the time.
func (t *testbed) kill(b *backend) {
	d := &deathTime{id: b.id, start: time.Now()} // recorded before the first connection breaks
	t.mu.Lock()
	t.deaths = append(t.deaths, d)
	t.mu.Unlock()
	b.kill()
	t.mu.Lock()
	d.end = time.Now()
	t.mu.Unlock()
	t.history.change([]string{b.id}, func(state *backendState) { state.dead = true })
	t.history.markPropagated([]string{b.id}) // a dead backend serves no client, whether the POPs know it or not
}

// brokeWithBackend reports whether a failed session was open when its backend was killed. No proxy
// can avoid that.
func (t *testbed) brokeWithBackend(sess session, end time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.ContainsFunc(t.deaths, func(d *deathTime) bool {
		return (sess.backend == "" || sess.backend == d.id) && (d.end.IsZero() || sess.start.Before(d.end)) && end.After(d.start)
	})
}

// close closes the database connections of the lab. POPs and backends end with the context of
// newTestbed.
func (t *testbed) close() error {
	var errs []error
	for _, p := range t.allPOPs() {
		errs = append(errs, p.db.Close())
	}
	return errors.Join(errs...)
}
