package hostnames

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
)

const (
	lookupInterval = 5 * time.Second        // whatever the TTL: Docker's DNS gives 600 s for names that move at any time
	retryInterval  = 2 * time.Second        // after a failed lookup, or if none of several addresses passes
	minInterval    = 500 * time.Millisecond // however many connects fail; also between the checks of an address that fails
)

// Run resolves the names of the last snapshot until ctx ends. It calls onChange when Apply may have
// another result.
func (r *Resolver) Run(ctx context.Context, onChange func()) {
	var loops sync.WaitGroup
	defer loops.Wait()
	stops := map[chan struct{}]context.CancelFunc{} // by the channel that hurries the loop
	var saved savedAddrs
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.wakeup:
		}
		names, addrs := r.prune()
		for hurry, stop := range stops {
			if names[hurry] == "" {
				stop()
				delete(stops, hurry)
			}
		}
		for hurry, name := range names {
			if stops[hurry] == nil {
				loopCtx, stop := context.WithCancel(ctx)
				stops[hurry] = stop
				loops.Go(func() { r.follow(loopCtx, name, hurry) })
			}
		}
		onChange()
		if !maps.Equal(addrs, saved) {
			saved = addrs
			r.save(addrs)
		}
	}
}

// prune forgets the addresses of names that backends had and have no more. It returns the other names, each by the channel
// that hurries its lookups, and their addresses.
func (r *Resolver) prune() (names map[chan struct{}]string, addrs savedAddrs) {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.answers, func(name string, a answer) bool { return r.wanted[name] == nil && a.chosen != nil })
	names, addrs = map[chan struct{}]string{}, savedAddrs{}
	for name, backends := range r.wanted {
		names[r.hurries[backends[0].ID]] = name
		addrs.add(name, r.answers[name])
	}
	return names, addrs
}

// follow resolves a name again and again, until ctx ends.
func (r *Resolver) follow(ctx context.Context, name string, hurry <-chan struct{}) {
	for hurried := false; ctx.Err() == nil; {
		pause, minPause := r.refresh(ctx, name, hurried)
		earliest := time.After(minPause)
		select {
		case <-ctx.Done():
		case <-time.After(pause):
			hurried = false
		case <-hurry:
			hurried = true
			select {
			case <-ctx.Done():
			case <-earliest:
			}
		}
	}
}

// refresh looks a name up, and chooses an address for each of its backends. It returns the time until the next lookup,
// and the minimum time if that is hurried. inDoubt means that a backend may have failed.
func (r *Resolver) refresh(ctx context.Context, name string, inDoubt bool) (pause, minPause time.Duration) {
	old := r.answer(name)
	pause, minPause = lookupInterval, minInterval
	addrs, err := r.lookupWhileAlive(ctx, name, old, inDoubt)
	next := answer{addrs: addrs}
	if err != nil {
		next, pause = r.afterFailure(name, old, err), retryInterval
	} else if inDoubt && !slices.Equal(addrs, old.addrs) && r.onlySpreads(name) {
		minPause = retryInterval // new replicas hurry the next lookup, and some servers give other addresses each time
	}
	if !r.chooseAll(ctx, name, &next, old, inDoubt) {
		pause, minPause = retryInterval, retryInterval
	} else if len(next.failedChecks) > 0 || r.awaitsReplicas(name, next) {
		pause = minInterval
	}
	if ctx.Err() == nil {
		r.setAnswer(name, next, old)
	}
	return pause, minPause
}

// afterFailure returns the answer that follows old if a lookup fails.
func (r *Resolver) afterFailure(name string, old answer, err error) answer {
	next := answer{failure: err.Error(), emptiedAt: old.emptiedAt}
	if errors.Is(err, errNoHost) || old.denials == goneAfter {
		next.denials = min(old.denials+1, goneAfter)
	}
	// If other rows keep the addresses, a restart brings the replicas back for goneAfter lookups.
	if isGone := next.denials == goneAfter && r.onlySpreads(name); !isGone && !errors.Is(err, errRefused) {
		next.addrs = r.lastingAddrs(name, old)
	}
	if len(old.ofReplicas().addrs) > 0 && len(next.ofReplicas().addrs) == 0 {
		next.emptiedAt = time.Now()
	}
	return next
}

// setAnswer stores the answer, and logs what has changed.
func (r *Resolver) setAnswer(name string, a, old answer) {
	isSameLookup := a.failure == old.failure && a.denials == old.denials && slices.Equal(a.addrs, old.addrs)
	if isSameLookup && maps.Equal(a.chosen, old.chosen) && maps.Equal(a.failedChecks, old.failedChecks) {
		return
	}
	r.mu.Lock()
	r.answers[name] = a
	r.mu.Unlock()
	if a.failure != "" && a.failure != old.failure {
		r.log.Warn().Str("host", name).Str("why", a.failure).Msg("cannot resolve the host name of a backend")
	}
	for id, addr := range a.chosen {
		if addr != old.chosen[id] || a.failure == "" && old.failure != "" {
			r.log.Info().Str("host", name).Str("backend", id).Stringer("addr", addr).Msg("host name of a backend resolved")
		}
	}
	loops.Wake(r.wakeup)
}
