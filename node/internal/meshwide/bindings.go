package meshwide

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/node/internal/upgrade"
	"github.com/edgeproxy/edgeproxy/proxy"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

// A BindingKeeper keeps the affinity of clients with open connections, and removes expired bindings.
//
// It looks at all connections from time to time, so the relays do no work for it. A lopsided backend renews no
// binding of an address. Otherwise pools that are never empty would not spread after a failover.
//
// A KeySharer exchanges the bindings of the option affinity_key with the other POPs, and a Follower ends the streams
// whose key has moved.

const (
	sweepInterval  = time.Minute // also the longest time between two renewals
	renewalsPerTTL = 3
)

// BindingKeeper looks after the bindings of a POP. It is safe for concurrent use.
type BindingKeeper struct {
	affinity *affinity.Addresses
	router   *route.Router
	server   *proxy.Server
	lopsided atomic.Pointer[map[string]bool] // by backend, as of the last pass
}

// NewBindingKeeper returns a keeper for the connections of a server.
func NewBindingKeeper(affinity *affinity.Addresses, router *route.Router, server *proxy.Server) *BindingKeeper {
	k := &BindingKeeper{affinity: affinity, router: router, server: server}
	k.lopsided.Store(&map[string]bool{})
	return k
}

// Run renews and sweeps until ctx ends.
func (k *BindingKeeper) Run(ctx context.Context) {
	swept := time.Now()
	k.repeat(ctx, func(now time.Time) {
		k.lopsided.Store(new(k.router.Lopsided(now, rand.Uint64())))
		k.eachClient(ctx, func(c upgrade.DrainingClient) { k.Renew(c, now) })
		if now.Sub(swept) >= sweepInterval {
			k.affinity.Sweep(now)
			swept = now
		}
	})
}

// Forward replaces Run in a draining process. It sends the clients to the successor, which has the bindings now.
func (k *BindingKeeper) Forward(ctx context.Context, send func([]upgrade.DrainingClient)) {
	k.repeat(ctx, func(time.Time) {
		var mu sync.Mutex
		var clients []upgrade.DrainingClient
		k.eachClient(ctx, func(c upgrade.DrainingClient) {
			mu.Lock()
			defer mu.Unlock()
			clients = append(clients, c)
		})
		if ctx.Err() == nil { // otherwise workers may still append
			send(clients)
		}
	})
}

// AdoptKeys takes a message of ForwardKeys from an older process.
func (k *BindingKeeper) AdoptKeys(body []byte, now time.Time) {
	_ = k.affinity.Keys().Adopt(body, now) // an invalid entry only ends the message
}

// Renew extends the binding of a client with an open connection.
func (k *BindingKeeper) Renew(c upgrade.DrainingClient, now time.Time) {
	k.router.RenewKey(route.Query{App: c.App, Client: c.Addr, Key: c.Key}, c.Backend, now)
	if (*k.lopsided.Load())[c.Backend] {
		return
	}
	k.affinity.Renew(affinity.KeyOf(c.App, c.Addr), c.Backend, now)
	k.affinity.Renew(affinity.KeyOf("", c.Addr), c.Backend, now) // of the default listener
}

// repeat calls pass whenever a renewal is due, within a loops.Budget. It looks each second, because a TTL can change.
// The end of a connection renews nothing, so a binding can expire up to one interval early.
func (k *BindingKeeper) repeat(ctx context.Context, pass func(now time.Time)) {
	var last time.Time
	budget := loops.BackgroundBudget(sweepInterval)
	for loops.Sleep(ctx, loops.UntilTick(time.Second)) {
		now, interval := time.Now(), min(k.affinity.ShortestTTL()/renewalsPerTTL, sweepInterval)
		if isDue := now.Sub(last).Round(time.Second) >= interval; isDue && budget.Allows(now) && k.affinity.Len() > 0 {
			pass(now)
			budget.Spend(now, time.Now())
			last = now
		}
	}
}

// eachClient calls fn, from several goroutines, for each connection whose address can be bound.
func (k *BindingKeeper) eachClient(ctx context.Context, fn func(upgrade.DrainingClient)) {
	k.server.EachConnection(ctx, func(c *proxy.Connection) {
		if c.Backend != "" && c.Reason != route.ReasonCookie {
			fn(upgrade.DrainingClient{App: c.App, Addr: c.Client.Addr(), Backend: c.Backend, Key: c.Key})
		}
	})
}
