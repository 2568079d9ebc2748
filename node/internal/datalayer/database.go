package datalayer

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/registry"
	"github.com/edgeproxy/edgeproxy/node/internal/replication"
	"github.com/edgeproxy/edgeproxy/node/internal/tables"
)

// Database is the routing database of a POP or of the command line. It always uses the current layer, and is
// safe for concurrent use. Only Current and Close can be called before Replace.
type Database struct{ current atomic.Pointer[Layer] }

// Current returns the current layer, or nil if there is none yet.
func (d *Database) Current() *Layer { return d.current.Load() }

// Replace makes a layer the current one.
func (d *Database) Replace(l *Layer) { d.current.Store(l) }

// Store returns the open database.
func (d *Database) Store() *sqlite.Store { return d.Current().Store }

// Path returns the name of the database file.
func (d *Database) Path() string { return d.Store().Path() }

// Loader returns the loader of snapshots.
func (d *Database) Loader() *tables.Loader { return d.Current().Loader }

// Replication returns the replication of the database, or nil if the database is read-only.
func (d *Database) Replication() *replication.Replication { return d.Current().Replication }

// Registry returns the registry of backends, or nil if the database is read-only or there is no daemon.
func (d *Database) Registry() *registry.Registry { return d.Current().Registry }

// CannotStore reports whether the writes of other POPs fail to be stored, for example because the disk is full.
func (d *Database) CannotStore() bool {
	r := d.Replication()
	return r != nil && r.StoreProblem() != ""
}

// Republish makes a new snapshot soon, also of the same rows.
func (d *Database) Republish() { d.Loader().Signal() }

// Write runs fn in a transaction. It returns when the changes are in the routing snapshot,
// so that they are in effect when the caller gets the answer.
func (d *Database) Write(ctx context.Context, fn func(tx *sqlite.Tx) error) error {
	err := d.Store().Write(ctx, fn)
	if errors.Is(err, api.ErrNotFound) || errors.Is(err, api.ErrExists) || errors.Is(err, api.ErrConflict) || errors.Is(err, api.ErrUnavailable) || errors.As(err, new(*mesh.FieldError)) {
		return err
	}
	if err == nil {
		// Publish committed changes even if the caller does not wait any more.
		err = d.Loader().CatchUp(context.WithoutCancel(ctx))
	}
	if err != nil {
		return fmt.Errorf("%w: %w", api.ErrUnavailable, err)
	}
	return nil
}

// Close waits until the current layer has stopped, and closes it. It returns an error if the layer has not
// stopped after within, and nil if there is no layer.
func (d *Database) Close(within time.Duration) error {
	switch l := d.Current(); {
	case l == nil:
		return nil
	case l.WaitStopped(within):
		return l.Close()
	}
	return errors.New("cannot close the database: a task that uses it is stuck")
}
