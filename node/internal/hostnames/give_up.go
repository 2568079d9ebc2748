package hostnames

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/internal/sys"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// A name keeps its addresses while lookups fail. But if a machine, pod or container ends, another app can get its
// address. In between, that address answers nothing, whereas the machine of an app that restarts refuses connections.

const (
	watchDelay      = 1500 * time.Millisecond // from the start of a lookup; a good one can take twice ipv6Wait
	connectInterval = 2500 * time.Millisecond // from start to start, so that connects that fail at once do not count sooner
	maxSilences     = 2                       // connects in a row without an answer, after which an address is given up
)

// The reasons to give up an address.
const (
	whySilent         = "answered nothing"
	whyContainerEnded = "belonged to a container that has ended"
)

// reply is the result of a connect. A greater one is a surer sign that the backend has the address.
type reply uint8

const (
	silence reply = iota
	refusal
	acceptance
)

// addrWatch connects to the addresses of a name while its lookups fail or hang, and gives up those that the backend
// seems to have left. It runs beside the lookups, so that neither delays the other. Only one goroutine may use it.
type addrWatch struct {
	resolver *Resolver
	name     string
	cancel   context.CancelFunc // nil while the watch is stopped
	running  sync.WaitGroup
}

// start is called before each lookup. It does nothing if the watch runs already.
func (w *addrWatch) start(ctx context.Context) {
	if w.cancel != nil {
		return
	}
	ctx, w.cancel = context.WithCancel(ctx)
	w.running.Go(func() {
		if !loops.Sleep(ctx, watchDelay) {
			return
		}
		for _, addr := range w.resolver.answer(w.name).addrs {
			w.running.Go(func() { w.resolver.watchAddr(ctx, w.name, addr) })
		}
	})
}

// stop is called when a lookup has succeeded. No address is given up after it has returned.
func (w *addrWatch) stop() {
	if w.cancel != nil {
		w.cancel()
		w.running.Wait()
		w.cancel = nil
	}
}

// watchAddr connects to an address until the name has lost it, or ctx ends.
func (r *Resolver) watchAddr(ctx context.Context, name string, addr netip.Addr) {
	for silences := 0; slices.Contains(r.answer(name).addrs, addr); {
		began := time.Now()
		got := r.connectToPorts(ctx, name, addr)
		if got == silence {
			silences++
		} else {
			silences = 0
		}
		switch {
		case ctx.Err() != nil:
			return
		case silences == maxSilences:
			r.giveUp(name, addr, whySilent)
		case got == refusal && r.isContainer(name, addr):
			r.giveUp(name, addr, whyContainerEnded)
		}
		loops.Sleep(ctx, connectInterval-time.Since(began))
	}
}

// connectToPorts connects to the ports of all rows of a name at once, and returns the best reply.
func (r *Resolver) connectToPorts(ctx context.Context, name string, addr netip.Addr) (best reply) {
	byPort := map[uint16]mesh.Backend{}
	for _, row := range r.rowsOf(name) {
		byPort[row.Addr.Port()] = row
	}
	replies := make(chan reply)
	for port, row := range byPort {
		row.Addr = netip.AddrPortFrom(addr, port)
		go func() { replies <- r.connect(ctx, &row) }()
	}
	for range byPort {
		best = max(best, <-replies)
	}
	return best
}

func (r *Resolver) connect(ctx context.Context, b *mesh.Backend) reply {
	select {
	case r.checks <- struct{}{}:
		defer func() { <-r.checks }()
	case <-ctx.Done():
		return silence
	}
	switch err := r.cfg.Connect(ctx, b); {
	case err == nil, sys.IsExhausted(err): // a POP that lacks descriptors or ports knows nothing about the address
		return acceptance
	case errors.Is(err, syscall.ECONNREFUSED):
		return refusal
	}
	return silence
}

// giveUp takes an address from a name, until a lookup returns it again.
func (r *Resolver) giveUp(name string, addr netip.Addr, why string) {
	r.log.Warn().Str("host", name).Stringer("addr", addr).Str("why", why).Msg("address of a backend given up until its host name resolves again")
	r.updateAnswer(name, func(a answer) answer {
		a = a.without(func(other netip.Addr) bool { return other == addr })
		a.failure = cmp.Or(a.failure, errDNS.Error()) // the first lookup may still hang
		a.givenUp = fmt.Sprintf("its last address %s %s", addr, why)
		return a
	})
}

// without returns the answer without the addresses for which isLost is true.
func (a answer) without(isLost func(netip.Addr) bool) answer {
	a.addrs = slices.DeleteFunc(slices.Clone(a.addrs), isLost)
	a.chosen = maps.Clone(a.chosen)
	maps.DeleteFunc(a.chosen, func(_ string, addr netip.Addr) bool { return isLost(addr) })
	return a
}
