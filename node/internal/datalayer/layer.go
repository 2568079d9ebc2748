// Package datalayer has the part of a POP that can be replaced while the POP serves: the open database, the
// loader that makes snapshots from it, and the replication of its records.
//
//	layer := &datalayer.Layer{Store: store, Loader: loader, …}
//	layer.Start(ctx, reload)
//	db.Replace(layer) // from now on db.Write and the other methods use it
//
// The proxy, the router with its last snapshot, the health checks and the membership keep running.
//
// A Confirmer finds the POPs at which a change does not hold yet (confirm.go).
package datalayer

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/gossip/peers"
	"github.com/edgeproxy/edgeproxy/node/internal/registry"
	"github.com/edgeproxy/edgeproxy/node/internal/replication"
	"github.com/edgeproxy/edgeproxy/node/internal/tables"
)

// Layer is a data layer. Its exported fields are set before Start.
type Layer struct {
	Store       *sqlite.Store
	Loader      *tables.Loader
	KnownKeys   *peers.Keys              // set before Replication, which reads the keys when it is opened
	Replication *replication.Replication // nil if the database is read-only
	Registry    *registry.Registry       // nil if the database is read-only

	cancel   context.CancelFunc
	stopped  chan struct{} // closed when everything that Start started has returned; nil before Start
	replaced atomic.Bool
}

// ErrReplaced is returned if a layer tries to save something after it was replaced.
var ErrReplaced = errors.New("cannot save through a database connection that was stuck; the POP now uses a new connection")

// Start starts the layer and returns. It stops when ctx ends or the layer is abandoned.
func (l *Layer) Start(ctx context.Context, reload time.Duration) {
	ctx, l.cancel = context.WithCancel(ctx)
	l.stopped = make(chan struct{})
	go func() {
		defer close(l.stopped)
		var all sync.WaitGroup
		all.Go(func() { l.Loader.Run(ctx, reload) })
		if l.Replication != nil {
			all.Go(func() { l.Replication.Run(ctx) })
			all.Go(func() { l.Registry.Run(ctx) })
		}
		all.Wait()
	}()
}

// WaitStopped waits until the layer has stopped, at most for within. It returns false if the layer still
// runs.
func (l *Layer) WaitStopped(within time.Duration) bool {
	if l.stopped == nil {
		return true
	}
	select {
	case <-l.stopped:
		return true
	case <-time.After(within):
		return false
	}
}

// Replaced reports whether another layer takes the place of this one. Results that still arrive are ignored.
func (l *Layer) Replaced() bool { return l.replaced.Load() }

// Abandon stops a layer that is stuck, and waits at most for within. A stuck layer may not stop: then its
// locks stay locked and its goroutines stay blocked until the process ends.
func (l *Layer) Abandon(within time.Duration) {
	if l.replaced.Swap(true) {
		return // an earlier call has stopped it
	}
	l.cancel()
	if l.Replication != nil {
		l.Replication.StopAccepting()
	}
	l.WaitStopped(within)
	go l.Store.Close() // may block forever
}

// Close closes the database and the replication. An abandoned layer records no clean shutdown, because its
// database is closed already.
func (l *Layer) Close() error {
	var errs []error
	if l.Replication != nil && !l.Replaced() {
		errs = append(errs, l.Replication.Close())
	}
	return errors.Join(append(errs, l.Store.Close())...)
}
