package replication

import (
	"context"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// resumeInterval is the time between two attempts to write a database that could not be written at the start.
const resumeInterval = 2 * time.Second

// isPaused reports whether this POP could not write its database since its start.
func (r *Replication) isPaused() bool { return r.db.Store.Paused() != nil }

// resume tries to end a pause, until that works or ctx ends.
func (r *Replication) resume(ctx context.Context) {
	if !r.isPaused() {
		return
	}
	r.log.Error().Err(r.db.Store.Paused()).Msg("cannot write the database: starting with its rows, and trying again")
	for r.db.Store.Resume(ctx) != nil {
		if !loops.Sleep(ctx, resumeInterval) {
			return
		}
	}
	r.log.Info().Msg("the database can be written again")
	r.db.Loader.Written()
}
