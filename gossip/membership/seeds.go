package membership

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/edgeproxy/edgeproxy/internal/netx"
)

// maxAddrsPerSeed limits the routes that each check of the advertised address looks up. A name may list every node.
const maxAddrsPerSeed = 8

// target is an address to join at.
type target struct {
	addr   netip.AddrPort
	source string // the seed as written in the configuration, or the member's name in the snapshot
}

// HasOtherSeeds reports whether a seed may be another node than this one. It looks up their names.
func (p *Pool) HasOtherSeeds(ctx context.Context) bool {
	targets, errs := p.resolveSeeds(ctx)
	return len(errs) > 0 || slices.ContainsFunc(targets, func(t target) bool { return !p.isSelf(t.addr) })
}

// resolveSeeds is joiner.resolve for all seeds, outside of keepJoined.
func (p *Pool) resolveSeeds(ctx context.Context) ([]target, []error) {
	j := joiner{pool: p, resolved: map[string][]netip.AddrPort{}}
	return j.resolve(ctx, p.seeds)
}

// seedAddrs returns some addresses of each seed. A lookup that fails changes nothing.
func (p *Pool) seedAddrs() []netip.Addr {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Concat(slices.Collect(maps.Values(p.lastSeedAddrs))...)
}

// rememberSeed updates the result of seedAddrs.
func (p *Pool) rememberSeed(s seed, addrs []netip.Addr) {
	addrs = slices.SortedFunc(slices.Values(addrs), netip.Addr.Compare) // DNS changes the order
	p.mu.Lock()
	defer p.mu.Unlock()
	p.lastSeedAddrs[s.text] = addrs[:min(len(addrs), maxAddrsPerSeed)]
}

// resolve looks up all seeds at the same time. It returns their addresses, and an error for each
// seed that has none.
func (j *joiner) resolve(ctx context.Context, seeds []seed) (targets []target, errs []error) {
	ctx, cancel := context.WithTimeout(ctx, netx.LookupTimeout)
	defer cancel()
	addrs, lookupErrs := make([][]netip.Addr, len(seeds)), make([]error, len(seeds))
	var wg sync.WaitGroup
	for i, s := range seeds {
		if s.addr.IsValid() {
			addrs[i] = []netip.Addr{s.addr}
			continue
		}
		wg.Go(func() { addrs[i], lookupErrs[i] = j.pool.lookUp(ctx, s.host) })
	}
	wg.Wait()
	for i, s := range seeds {
		switch {
		case lookupErrs[i] != nil:
			errs = append(errs, fmt.Errorf("%s: %s", s.text, shortError(lookupErrs[i])))
		case len(addrs[i]) == 0:
			errs = append(errs, fmt.Errorf("%s: the host name has no IP address", s.text))
		default:
			j.pool.rememberSeed(s, addrs[i])
		}
		j.resolved[s.text] = nil
		for _, a := range addrs[i] {
			addr := netip.AddrPortFrom(a.Unmap(), s.port)
			j.resolved[s.text] = append(j.resolved[s.text], addr)
			targets = append(targets, target{addr, s.text})
		}
	}
	return targets, errs
}

// lookUp returns the addresses of a host name.
func (p *Pool) lookUp(ctx context.Context, host string) ([]netip.Addr, error) {
	if p.cfg.Resolve != nil {
		return p.cfg.Resolve(ctx, host)
	}
	return net.DefaultResolver.LookupNetIP(ctx, "ip", host)
}

// dialAll dials all targets at the same time, because serf would try them one after the other. It
// returns those that accept a connection, and the errors of the others.
func (j *joiner) dialAll(ctx context.Context, targets []target) (reachable []target, errs []error) {
	dialErrs := make([]error, len(targets))
	var wg sync.WaitGroup
	for i, t := range targets {
		wg.Go(func() {
			c, err := j.transport.DialTimeout(t.addr.String(), j.pool.cfg.Timing.Dial)
			if err != nil {
				dialErrs[i] = fmt.Errorf("%s: %s: %s", t.source, t.addr, shortError(err))
				return
			}
			_ = c.Close()
		})
	}
	wg.Wait()
	for i, t := range targets {
		if dialErrs[i] == nil {
			reachable = append(reachable, t)
		} else if ctx.Err() == nil {
			errs = append(errs, dialErrs[i])
		}
	}
	slices.SortFunc(errs, func(a, b error) int { return strings.Compare(a.Error(), b.Error()) })
	return reachable, errs
}

// shortError returns the text of err without the parts that differ at every attempt, such as the
// local port.
func shortError(err error) string {
	var op *net.OpError
	var dns *net.DNSError
	switch {
	case errors.As(err, &dns):
		return dns.Err
	case errors.As(err, &op) && op.Err != nil:
		return op.Err.Error()
	}
	return err.Error()
}

// isSelf reports whether a is an address of this node: the advertised one, the bound one, or if all
// addresses are bound, any of this machine with the bound port.
func (p *Pool) isSelf(a netip.AddrPort) bool {
	bound := p.Addr()
	switch {
	case a == p.Advertised() || a == bound:
		return true
	case p.cfg.Transport != nil || a.Port() != bound.Port() || !bound.Addr().IsUnspecified():
		return false
	}
	return a.Addr().IsLoopback() || slices.Contains(netx.LocalAddrs(), a.Addr())
}
