package hostnames

import (
	"context"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/wakeup"
	"github.com/edgeproxy/edgeproxy/mesh"
)

const (
	lookupInterval = 5 * time.Second        // whatever the TTL: Docker's DNS gives 600 s for names that move at any time
	retryInterval  = 2 * time.Second        // after a failed lookup, or if none of several addresses passes
	minInterval    = 500 * time.Millisecond // however many connects fail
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
		pause, earliest := r.refresh(ctx, name, hurried), time.After(minInterval)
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

// refresh looks a name up, and chooses an address for each of its backends. It returns the time until the next lookup.
// inDoubt means that a backend may have failed.
func (r *Resolver) refresh(ctx context.Context, name string, inDoubt bool) time.Duration {
	old, pause := r.answer(name), lookupInterval
	addrs, err := r.lookup(ctx, name, old, inDoubt)
	next := answer{addrs: addrs}
	if err != nil {
		next.failure, pause = err.Error(), retryInterval
		if !errors.Is(err, errRefused) {
			next.addrs = old.addrs
		}
	}
	if !r.chooseAll(ctx, name, &next, old) {
		pause = retryInterval
	}
	if ctx.Err() == nil {
		r.setAnswer(name, next, old)
	}
	return pause
}

// chooseAll sets next.chosen. It returns false if a backend has several addresses, of which none passes.
func (r *Resolver) chooseAll(ctx context.Context, name string, next *answer, old answer) bool {
	r.mu.Lock()
	backends := r.wanted[name]
	r.mu.Unlock()
	if len(backends) == 0 {
		return true
	}
	before, allPass := answer{addrs: next.addrs, chosen: old.chosen}, true
	next.chosen = map[string]netip.Addr{}
	if len(next.addrs) == 0 {
		return true
	}
	for _, b := range backends {
		addr, passes := before.addrOf(b.ID), true
		if len(next.addrs) > 1 && b.Healthy {
			addr, passes = r.choose(ctx, b, addr, next.addrs)
		}
		next.chosen[b.ID], allPass = addr, allPass && passes
	}
	return allPass
}

// choose returns current if the backend passes its check there, or else the address at which it passes first.
// It returns current and false if it passes nowhere.
func (r *Resolver) choose(ctx context.Context, b mesh.Backend, current netip.Addr, all []netip.Addr) (netip.Addr, bool) {
	passes := func(addr netip.Addr) bool {
		at := b
		at.Addr = netip.AddrPortFrom(addr, b.Addr.Port())
		return r.cfg.Passes(ctx, &at)
	}
	if passes(current) {
		return current, true
	}
	results := make(chan netip.Addr, len(all)) // the zero value for a failure
	for _, addr := range all {
		go func() {
			if addr == current || !passes(addr) {
				addr = netip.Addr{}
			}
			results <- addr
		}()
	}
	for range all {
		if addr := <-results; addr.IsValid() {
			return addr, true
		}
	}
	return current, false
}

// setAnswer stores the answer, and logs what has changed.
func (r *Resolver) setAnswer(name string, a, old answer) {
	if a.failure == old.failure && slices.Equal(a.addrs, old.addrs) && maps.Equal(a.chosen, old.chosen) {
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
	wakeup.Send(r.wakeup)
}
