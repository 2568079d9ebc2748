// Package hostnames resolves the host names of backends in the background.
//
//	r := hostnames.New(hostnames.Config{File: "routing.db.hosts", Refusal: guard.ResolvedRefusal}, log)
//	snap = r.Apply(snap, inUse)  // with the addresses that are known; it never waits
//	go r.Run(ctx, loader.Signal) // resolves the names of the last snapshot again when their TTL ends
//
// A name keeps its address while lookups fail, also through a restart. A backend without an address is
// left out of the snapshot. Package loopguard checks the addresses afterwards, like those in rows.
package hostnames

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/atomicfile"
	"github.com/edgeproxy/edgeproxy/internal/wakeup"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/rs/zerolog"
)

// Config configures a Resolver.
type Config struct {
	Self    string                  // name of this POP
	File    string                  // keeps the addresses for the next process
	Refusal func(netip.Addr) string // returns why a name must not lead to an address, or ""

	// Dial connects to a DNS server of /etc/resolv.conf. nil: a net.Dialer.
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)
}

// Resolver has the addresses of host names. It is safe for concurrent use.
type Resolver struct {
	cfg     Config
	log     zerolog.Logger
	lookups chan struct{} // semaphore: at most maxLookups lookups run at a time
	wakeup  chan struct{} // wakes Run when wanted or answers change; capacity 1

	mu      sync.Mutex
	wanted  map[string]bool // names in the last snapshot; replaced, never changed
	answers map[string]answer
}

// answer is the last known address of a host name, and the outcome of its last lookup.
type answer struct {
	addr    netip.Addr // zero if there is none
	failure string     // why the last lookup failed, or ""
}

// New returns a Resolver with the addresses that the previous process has saved.
func New(cfg Config, log zerolog.Logger) *Resolver {
	if cfg.Dial == nil {
		cfg.Dial = new(net.Dialer).DialContext
	}
	r := &Resolver{cfg: cfg, log: log, lookups: make(chan struct{}, maxLookups), wakeup: make(chan struct{}, 1), answers: map[string]answer{}}
	var saved map[string]netip.Addr
	if body, err := os.ReadFile(cfg.File); err == nil && json.Unmarshal(body, &saved) == nil { // otherwise DNS has them
		for name, addr := range saved {
			if addr.IsValid() && cfg.Refusal(addr) == "" {
				r.answers[name] = answer{addr: addr}
			}
		}
	}
	return r
}

// needsLookup reports whether this POP has to resolve the backend's name. The name of a backend behind
// another POP may exist only there.
func needsLookup(b *mesh.Backend) bool {
	return b.Host != "" && !b.Addr.IsValid() && b.Through == "" && !b.Deleted
}

// Apply returns the snapshot with the addresses of host names, and without the backends that have none.
// Until the first lookup of its new name has ended, a backend keeps the address that it has in inUse.
func (r *Resolver) Apply(snap, inUse *mesh.Snapshot) *mesh.Snapshot {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.setWantedLocked(snap)
	if len(r.wanted) == 0 {
		return snap
	}
	next := *snap
	next.Backends = slices.Clone(snap.Backends) // the loader builds the next snapshot from these
	return next.Without(func(b *mesh.Backend) *mesh.FieldError { return r.setAddrLocked(b, inUse) })
}

func (r *Resolver) setWantedLocked(snap *mesh.Snapshot) {
	wanted := map[string]bool{}
	for i := range snap.Backends {
		if b := &snap.Backends[i]; needsLookup(b) {
			wanted[b.Host] = true
		}
	}
	if !maps.Equal(wanted, r.wanted) {
		r.wanted = wanted
		wakeup.Send(r.wakeup)
	}
}

func (r *Resolver) setAddrLocked(b *mesh.Backend, inUse *mesh.Snapshot) *mesh.FieldError {
	if !needsLookup(b) {
		return nil
	}
	a := r.answers[b.Host]
	if old, ok := inUse.Backend(b.ID); ok && a == (answer{}) && old.At == b.At && old.Addr.IsValid() {
		b.Addr = old.Addr
		return nil
	}
	if !a.addr.IsValid() {
		return &mesh.FieldError{Field: "wg_ip", Message: a.describe(b.Host)}
	}
	b.Addr = netip.AddrPortFrom(a.addr, b.Addr.Port())
	return nil
}

// describe returns the problem of a name that has no address, or whose last lookup failed.
func (a answer) describe(name string) string {
	switch {
	case a.failure == "":
		return name + " is being resolved"
	case a.addr.IsValid():
		return fmt.Sprintf("cannot resolve %s, still using %s: %s", name, a.addr, a.failure)
	}
	return fmt.Sprintf("cannot resolve %s, so its backends get no clients: %s", name, a.failure)
}

// Faults returns one fault for each name whose last lookup failed.
func (r *Resolver) Faults() (faults []mesh.Fault) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var texts []string
	for name, a := range r.answers {
		if a.failure != "" && r.wanted[name] {
			texts = append(texts, a.describe(name))
		}
	}
	slices.Sort(texts)
	for _, text := range texts {
		f := mesh.NewFault("", "", text)
		f.POP = r.cfg.Self
		faults = append(faults, f)
	}
	return faults
}

// Resolve looks a name up now, so that a backend that is about to be written serves at once. It
// returns the address, or the zero value. A nil Resolver resolves nothing.
func (r *Resolver) Resolve(ctx context.Context, name string) netip.Addr {
	if r == nil {
		return netip.Addr{}
	}
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	r.refresh(ctx, name)
	return r.answer(name).addr
}

func (r *Resolver) answer(name string) answer {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.answers[name]
}

// refresh looks a name up, and returns the time until the next lookup.
func (r *Resolver) refresh(ctx context.Context, name string) time.Duration {
	old := r.answer(name)
	addr, ttl, err := r.lookup(ctx, name, old.addr)
	next := answer{addr: addr}
	if err != nil {
		next.failure, ttl = err.Error(), retryInterval
		if !errors.Is(err, errRefused) {
			next.addr = old.addr
		}
	}
	if ctx.Err() == nil && next != old {
		r.setAnswer(name, next)
	}
	return ttl
}

func (r *Resolver) setAnswer(name string, a answer) {
	r.mu.Lock()
	r.answers[name] = a
	r.mu.Unlock()
	if a.failure != "" {
		r.log.Warn().Str("host", name).Str("why", a.failure).Msg("cannot resolve the host name of a backend")
	} else {
		r.log.Info().Str("host", name).Stringer("addr", a.addr).Msg("host name of a backend resolved")
	}
	wakeup.Send(r.wakeup)
}

// Run resolves the names of the last snapshot until ctx ends. It calls onChange when Apply may have
// another result.
func (r *Resolver) Run(ctx context.Context, onChange func()) {
	var loops sync.WaitGroup
	defer loops.Wait()
	stops := map[string]context.CancelFunc{}
	var saved map[string]netip.Addr
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.wakeup:
		}
		wanted, addrs := r.wantedAddrs()
		r.stopUnwanted(stops, wanted)
		for name := range wanted {
			if stops[name] == nil {
				loopCtx, stop := context.WithCancel(ctx)
				stops[name] = stop
				loops.Go(func() { r.follow(loopCtx, name) })
			}
		}
		onChange()
		if !maps.Equal(addrs, saved) {
			saved = addrs
			r.save(addrs)
		}
	}
}

// wantedAddrs returns the names in the last snapshot, and the addresses of those that have one.
func (r *Resolver) wantedAddrs() (wanted map[string]bool, addrs map[string]netip.Addr) {
	r.mu.Lock()
	defer r.mu.Unlock()
	addrs = map[string]netip.Addr{}
	for name, a := range r.answers {
		if r.wanted[name] && a.addr.IsValid() {
			addrs[name] = a.addr
		}
	}
	return r.wanted, addrs
}

// stopUnwanted stops the lookups of names that no backend has any more, and forgets their addresses.
func (r *Resolver) stopUnwanted(stops map[string]context.CancelFunc, wanted map[string]bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for name, stop := range stops {
		if !wanted[name] {
			stop()
			delete(stops, name)
			delete(r.answers, name)
		}
	}
}

// follow resolves a name whenever its TTL ends, until ctx ends.
func (r *Resolver) follow(ctx context.Context, name string) {
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-time.After(r.refresh(ctx, name)):
		}
	}
}

func (r *Resolver) save(addrs map[string]netip.Addr) {
	if err := atomicfile.WriteJSON(r.cfg.File, addrs); err != nil {
		r.log.Warn().Err(err).Msg("cannot save the IP addresses of backend host names: if DNS is down at this POP's next start, those backends may be unreachable")
	}
}
