package hostnames

import (
	"context"
	"net/netip"
	"slices"
	"sync"

	"github.com/edgeproxy/edgeproxy/mesh"
)

const (
	maxChecks     = 256 // that run at the same time, for all names
	maxCandidates = 32  // addresses of each family among which a backend searches
)

// choice is the address that a backend uses after a lookup.
type choice struct {
	addr         netip.Addr
	failedChecks int  // in a row at addr, while they are too few to leave it
	nonePasses   bool // all addresses were checked
}

// chooseAll sets next.chosen and next.failedChecks. It returns false if a backend passes at none of several addresses.
func (r *Resolver) chooseAll(ctx context.Context, name string, next *answer, old answer, inDoubt bool) bool {
	backends := r.rowsOf(name)
	if len(backends) == 0 {
		return true
	}
	next.chosen, next.failedChecks = map[string]netip.Addr{}, map[string]int{}
	if len(next.addrs) == 0 {
		return true
	}
	choices := make([]choice, len(backends))
	var all sync.WaitGroup
	for i := range backends {
		all.Go(func() { choices[i] = r.choose(ctx, &backends[i], next.addrs, old, inDoubt) })
	}
	all.Wait()
	allPass := true
	for i, c := range choices {
		next.chosen[backends[i].ID], allPass = c.addr, allPass && !c.nonePasses
		if c.failedChecks > 0 {
			next.failedChecks[backends[i].ID] = c.failedChecks
		}
	}
	return allPass
}

// choose returns the one of addrs that a backend uses. It keeps the address of the old answer until that has
// failed as often as Config.Fall says, because a move ends the sessions of a primary.
func (r *Resolver) choose(ctx context.Context, b *mesh.Backend, addrs []netip.Addr, old answer, inDoubt bool) choice {
	current := answer{addrs: addrs, chosen: old.chosen}.addrOf(b.ID)
	if len(addrs) == 1 || !b.Healthy || b.Spread {
		return choice{addr: current}
	}
	fall, failed := 1, old.failedChecks[b.ID]
	if current == old.chosen[b.ID] {
		fall = r.cfg.Fall(b, inDoubt || failed > 0)
	}
	if fall == 0 || r.passes(ctx, *b, current) {
		return choice{addr: current}
	}
	if failed+1 < fall {
		return choice{addr: current, failedChecks: failed + 1}
	}
	return r.search(ctx, b, current, candidates(addrs))
}

// candidates returns the lowest addresses of each family. addrs is sorted.
func candidates(addrs []netip.Addr) []netip.Addr {
	six := onlyIPv6(addrs)
	return slices.Concat(addrs[:min(len(addrs)-len(six), maxCandidates)], six[:min(len(six), maxCandidates)])
}

// search returns the address other than current at which a backend passes first, or else current.
func (r *Resolver) search(ctx context.Context, b *mesh.Backend, current netip.Addr, addrs []netip.Addr) choice {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan netip.Addr, len(addrs)) // the zero value for a failure
	for _, addr := range addrs {
		go func() {
			if addr == current || !r.passes(ctx, *b, addr) {
				addr = netip.Addr{}
			}
			results <- addr
		}()
	}
	for range addrs {
		if addr := <-results; addr.IsValid() {
			return choice{addr: addr}
		}
	}
	return choice{addr: current, nonePasses: true}
}

// passes reports whether a backend passes one check at addr.
func (r *Resolver) passes(ctx context.Context, b mesh.Backend, addr netip.Addr) bool {
	select {
	case r.checks <- struct{}{}:
		defer func() { <-r.checks }()
	case <-ctx.Done():
		return false
	}
	b.Addr = netip.AddrPortFrom(addr, b.Addr.Port())
	return r.cfg.Passes(ctx, &b)
}
