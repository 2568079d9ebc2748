// Package events sends the changes that a POP sees to the clients that watch its API.
//
//	f := events.New("us-1", incarnation, describe)
//	f.SetSnapshot(snap, now) // also UpdateHealth, SetMembers, SetWarnings
//	stream, err := f.Watch("", api.WatchFilter{App: "shop"})
//	f.End("this POP drains") // the last event of every watcher
//
// The callers give whole states. The feed determines what has changed and encodes it; see
// mesh/feed for how a watcher resumes. Other parts of the POP can follow the changes, too.
package events

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/feed"
)

// Feed contains the current states and sends their changes to the watchers. It is safe for
// concurrent use.
type Feed struct {
	describe func(*mesh.Service) api.Service

	snapshotMu   sync.Mutex     // held by SetSnapshot
	lastSnapshot *mesh.Snapshot // guarded by snapshotMu
	watched      bool           // there was a watcher, so log has the backends and services; guarded by snapshotMu

	mu        sync.Mutex
	log       *feed.Log
	changed   chan struct{}                 // closed and replaced at every change
	listed    map[feed.Kind]map[string]bool // the names of the last call of replaceAll
	endReason string                        // why the feed has ended, or ""
}

// New returns an empty feed of a POP. incarnation must be different for each process of the POP.
// describe returns the fields of a service's row as the API shows them.
func New(node string, incarnation uint64, describe func(*mesh.Service) api.Service) *Feed {
	return &Feed{describe: describe, log: feed.NewLog(node, incarnation), changed: make(chan struct{}), lastSnapshot: &mesh.Snapshot{},
		listed: map[feed.Kind]map[string]bool{}}
}

// update calls change with the log, and wakes the watchers if change returns true.
func (f *Feed) update(change func(*feed.Log) bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if change(f.log) {
		close(f.changed)
		f.changed = make(chan struct{})
	}
}

// SetSnapshot adds the differences from the last snapshot. It returns the backends that are
// new or have another app now.
func (f *Feed) SetSnapshot(snap *mesh.Snapshot, now time.Time) (moved []string) {
	f.snapshotMu.Lock()
	defer f.snapshotMu.Unlock()
	return f.setSnapshotLocked(snap, now)
}

// fillLog adds the backends and services to the log if they are not there yet. It is called for the
// first watcher, because without a watcher they would only take memory: 32 MB for 100,000 backends.
func (f *Feed) fillLog() {
	f.snapshotMu.Lock()
	defer f.snapshotMu.Unlock()
	if f.watched {
		return
	}
	f.watched = true
	snap := f.lastSnapshot
	f.lastSnapshot = &mesh.Snapshot{}
	f.setSnapshotLocked(snap, time.Now())
}

// setSnapshotLocked is SetSnapshot with snapshotMu held. Before the first watcher it only compares: it
// encodes nothing, and wakes the calls of Follow.
func (f *Feed) setSnapshotLocked(snap *mesh.Snapshot, now time.Time) (moved []string) {
	var changed []*mesh.Backend
	var gone []string
	for old, b := range snap.Backends.Since(f.lastSnapshot.Backends) {
		switch {
		case b == nil:
			gone = append(gone, old.ID)
		case old == nil || old.App != b.App:
			changed, moved = append(changed, b), append(moved, b.ID)
		case !sameState(old, b):
			changed = append(changed, b)
		}
	}
	services, goneServices := f.changedServices(snap)
	f.lastSnapshot = snap
	if !f.watched {
		f.update(func(*feed.Log) bool { return len(changed)+len(gone)+len(services)+len(goneServices) > 0 })
		return moved
	}
	states := make([][]byte, len(changed)) // encoded before the log is locked
	for i, b := range changed {
		states[i] = marshalState(backendState(b))
	}
	f.update(func(l *feed.Log) (updated bool) {
		for i, b := range changed {
			updated = l.Put(feed.Key{Kind: feed.Backend, Name: b.ID}, b.App, states[i], now) || updated
		}
		for _, id := range gone {
			updated = l.Delete(feed.Key{Kind: feed.Backend, Name: id}, now) || updated
		}
		for app, state := range services {
			updated = l.Put(feed.Key{Kind: feed.Service, Name: app}, app, state, now) || updated
		}
		for _, app := range goneServices {
			updated = l.Delete(feed.Key{Kind: feed.Service, Name: app}, now) || updated
		}
		return updated
	})
	return moved
}

// changedServices returns the encoded state of services that may have changed, and the apps
// of those that were removed.
func (f *Feed) changedServices(snap *mesh.Snapshot) (changed map[string][]byte, gone []string) {
	changed = map[string][]byte{}
	for _, app := range snap.ServicesSince(f.lastSnapshot) {
		switch old, now := f.lastSnapshot.OwnService(app), snap.OwnService(app); {
		case now.Equal(old):
		case now == nil:
			gone = append(gone, app)
		default:
			changed[app] = marshalState(serviceState{Service: f.describe(now)})
		}
	}
	return changed, gone
}

// UpdateHealth adds the results of health checks. The state of a backend without any checks is
// removed.
func (f *Feed) UpdateHealth(states []api.HealthState, now time.Time) {
	f.update(func(l *feed.Log) (changed bool) {
		for _, s := range states {
			k := feed.Key{Kind: feed.Health, Name: s.ID}
			if len(s.Checks) == 0 {
				changed = l.Delete(k, now) || changed
			} else {
				changed = l.Put(k, s.App, marshalState(s), now) || changed
			}
		}
		return changed
	})
}

// SetMembers adds the changes of the membership. A new round-trip time is not a change.
func (f *Feed) SetMembers(all []api.Member, now time.Time) {
	members := make([]object, len(all))
	for i, m := range all {
		members[i] = object{name: m.Name, state: api.MemberState{Name: m.Name, Region: m.Region, Addr: m.Addr, Status: m.Status, Tags: m.Tags}}
	}
	f.replaceAll(feed.Member, members, now)
}

// SetWarnings adds the changes of the warnings. The key of a loss of backends is its app.
func (f *Feed) SetWarnings(all []api.AppWarning, now time.Time) {
	warnings := make([]object, len(all))
	for i, w := range all {
		warnings[i] = object{name: w.Help + "/" + w.Severity + "/" + w.Subject, app: w.App, state: w}
		if w.Lost > 0 {
			warnings[i].name = w.App
		}
	}
	f.replaceAll(feed.Warning, warnings, now)
}

// object is something that watchers see, with its state.
type object struct {
	name  string
	app   string // to which it belongs, or ""
	state any
}

// replaceAll makes the log contain these objects of a kind and no others.
func (f *Feed) replaceAll(kind feed.Kind, all []object, now time.Time) {
	f.update(func(l *feed.Log) (changed bool) {
		present := map[string]bool{}
		for _, o := range all {
			present[o.name] = true
			changed = l.Put(feed.Key{Kind: kind, Name: o.name}, o.app, marshalState(o.state), now) || changed
		}
		for _, name := range slices.Sorted(maps.Keys(f.listed[kind])) {
			if !present[name] {
				changed = l.Delete(feed.Key{Kind: kind, Name: name}, now) || changed
			}
		}
		f.listed[kind] = present
		return changed
	})
}

// Limits for the time between two calls of a function that follows the feed.
const (
	minFollowInterval = 50 * time.Millisecond
	maxFollowInterval = time.Minute
)

// Follow calls do at once, after each change and every minute until ctx ends, within a loops.Budget.
// do reports whether it must be called again soon even if nothing changes.
func (f *Feed) Follow(ctx context.Context, do func(context.Context) (again bool)) {
	f.follow(ctx, loops.BackgroundBudget(maxFollowInterval), 0, do)
}

// FollowCalmly is Follow for work that no client waits for. After a few calls, a stream of changes causes one a second.
func (f *Feed) FollowCalmly(ctx context.Context, signal func()) {
	const share, promptCalls = 50, 10
	const cost = time.Second / share
	budget := loops.Budget{Share: share, Burst: promptCalls * cost, MaxPause: time.Second}
	f.follow(ctx, budget, cost, func(context.Context) bool { signal(); return false })
}

// follow counts each call as at least minCost.
func (f *Feed) follow(ctx context.Context, budget loops.Budget, minCost time.Duration, do func(context.Context) (again bool)) {
	for {
		f.mu.Lock()
		changed := f.changed
		f.mu.Unlock()
		begin := time.Now()
		again := do(ctx)
		cost := max(time.Since(begin), minCost)
		next := time.Now().Add(max(minFollowInterval, budget.Spend(begin, begin.Add(cost))))
		if !again {
			select {
			case <-ctx.Done():
				return
			case <-time.After(loops.UntilTick(maxFollowInterval)):
			case <-changed:
			}
		}
		if pause := time.Until(next); pause > 0 && !loops.Sleep(ctx, pause) { // only now, so that a lone change sets no timer
			return
		}
	}
}

// End ends all streams with this reason.
func (f *Feed) End(reason string) {
	f.update(func(*feed.Log) bool {
		first := f.endReason == ""
		if first {
			f.endReason = reason
		}
		return first
	})
}

// Watchers returns the number of watchers.
func (f *Feed) Watchers() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.log.Readers()
}
