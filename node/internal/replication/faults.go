package replication

import (
	"context"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
)

const (
	// faultsInterval is the time between two checks whether the row has the current faults.
	faultsInterval = 250 * time.Millisecond
	// faultsRewriteAfter is the minimum time until the row is written again if another program
	// changes it.
	faultsRewriteAfter = 5 * time.Second
)

// faultSource knows the faults of this POP.
type faultSource interface {
	// listenerFaults returns the current faults.
	listenerFaults() []mesh.Fault
	// Ready reports whether mesh time is known and this POP does not wait for the other POPs' rows.
	Ready() bool
}

// listenerFaults implements faultSource.
func (r *Replication) listenerFaults() []mesh.Fault { return r.cfg.POP.Faults() }

// faultsRow is a POP's row of pop_status, from which the other POPs know its faults.
type faultsRow struct {
	pop string // its name
	db  Database
}

// run keeps the row equal to the faults until ctx ends. Failed writes, for example on a full disk,
// are repeated. If another program changes the row it is written again, but less often.
func (r faultsRow) run(ctx context.Context, source faultSource) {
	ticker := loops.NewTicker(faultsInterval)
	defer ticker.Stop()
	var published any
	var lastWrite time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		want, now := mesh.FormatFaults(source.listenerFaults()), time.Now()
		if !source.Ready() || want == published && (now.Sub(lastWrite) < faultsRewriteAfter || r.has(want)) {
			continue
		}
		lastWrite = now
		if r.has(want) || r.write(ctx, want) == nil { // the previous process may have written it
			published = want
		}
	}
}

func (r faultsRow) write(ctx context.Context, faults any) error {
	err := r.db.Store.Write(ctx, func(tx *sqlite.Tx) error {
		if faults == nil {
			_, err := tx.Delete(sqlite.PopStatus, r.pop)
			return err
		}
		return tx.Put(sqlite.PopStatus, r.pop, map[string]any{"faults": faults})
	})
	if err == nil {
		r.db.Loader.Signal()
	}
	return err
}

// has reports whether the row has exactly these faults.
func (r faultsRow) has(want any) bool {
	snap := r.db.Router.Snapshot()
	for _, p := range snap.Problems {
		if p.Table == sqlite.PopStatus.Name && p.ID == r.pop {
			return false
		}
	}
	faults, err := mesh.ParseFaults([]any{r.pop, want})
	var current []mesh.Fault
	for _, f := range snap.Faults {
		if f.POP == r.pop {
			current = append(current, f)
		}
	}
	return err == nil && slices.Equal(faults, current)
}
