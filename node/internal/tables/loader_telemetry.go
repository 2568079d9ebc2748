package tables

import (
	"context"
	"errors"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// States knows the states of the backends in the published snapshot.
type States interface {
	// BackendStates returns a new map with the backends that are not up and all replicas, by ID.
	BackendStates(now time.Time) map[string]mesh.BackendState
}

// WriteTelemetry writes the state of all POPs to the database. Run calls it each second; other callers
// must do so before Run. An error is logged and does not stop the POP from serving.
func (l *Loader) WriteTelemetry(ctx context.Context, now time.Time) {
	if l.replication == nil {
		return
	}
	telemetry := l.replication.Telemetry(now)
	telemetry.States = l.backendStates(now)
	err, text := l.store.WriteTelemetry(ctx, telemetry, now), ""
	if errors.Is(err, sqlite.ErrLocked) {
		return // the old values may still be right
	}
	if err != nil && ctx.Err() == nil {
		text = err.Error()
		if text != l.telemetryError {
			l.log.Warn().Err(err).Msg("cannot write all telemetry (the state of the POPs) to the database")
		}
	}
	l.telemetryError = text
}

// backendStates returns the states of all rows of backends that are not up, including those that no snapshot has.
func (l *Loader) backendStates(now time.Time) map[string]mesh.BackendState {
	if l.states == nil {
		return nil
	}
	all := l.states.BackendStates(now)
	l.mu.Lock()
	defer l.mu.Unlock()
	for id := range l.last.invalid {
		all[id] = mesh.BackendState{Name: mesh.BackendInvalid}
	}
	return all
}

// invalidBackends returns the IDs of the rows in img that snap lacks. Snapshot.Problems has only their beginnings.
func invalidBackends(img *sqlite.Image, snap *mesh.Snapshot) map[string]bool {
	invalid := map[string]bool{}
	if len(snap.Problems) == 0 {
		return invalid
	}
	for _, row := range img.Backends {
		id, isText := row[0].(string)
		if _, isValid := snap.Backend(id); isText && !isValid {
			invalid[id] = true
		}
	}
	return invalid
}
