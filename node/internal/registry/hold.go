package registry

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/registry/expiry"
)

// Hold does in memory what Unconfirm does in the database, for a POP that cannot write. The zero value holds no
// backend back. It is safe for concurrent use.
type Hold struct {
	mu   sync.Mutex
	held map[string]time.Time // by id of the backend: the last heartbeat in its row; another one ends the hold
}

// Start holds back the registered backends that only this POP reaches. It reports whether there are any.
func (h *Hold) Start(snap *mesh.Snapshot) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.held = map[string]time.Time{}
	for b := range snap.Where(mesh.Registered) {
		if needsConfirmation(snap, b) {
			h.held[b.ID] = b.Registration.Heartbeat
		}
	}
	return len(h.held) > 0
}

// holdRetry is the time between two attempts of Hold.Store.
const holdRetry = 5 * time.Second

// Store moves the hold into the database as soon as write works, and returns then. An agent that uses another POP can
// end it only there.
func (h *Hold) Store(ctx context.Context, write func(context.Context, func(*sqlite.Tx) error) error) {
	for loops.Sleep(ctx, holdRetry) {
		h.mu.Lock()
		ids := slices.Collect(maps.Keys(h.held))
		h.mu.Unlock()
		if unconfirm(ctx, ids, write) == nil {
			h.mu.Lock()
			h.held = nil
			h.mu.Unlock()
			return
		}
	}
}

// Release ends the hold of a backend. It reports whether there was one.
func (h *Hold) Release(id string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	_, held := h.held[id]
	delete(h.held, id)
	return held
}

// Apply returns the snapshot in which the backends that are held back are failing.
func (h *Hold) Apply(snap *mesh.Snapshot) *mesh.Snapshot {
	h.mu.Lock()
	defer h.mu.Unlock()
	for id, heartbeat := range h.held {
		if reg, ok := registrationOf(snap, id); !ok || !reg.Heartbeat.Equal(heartbeat) {
			delete(h.held, id)
		}
	}
	if len(h.held) == 0 {
		return snap
	}
	failing := make(map[string]*mesh.Backend, len(h.held))
	for id := range h.held {
		failing[id] = snap.Backends.Get(id).WithFailing(expiry.Unconfirmed)
	}
	next := *snap
	next.Backends = snap.Backends.With(failing)
	return &next
}

func needsConfirmation(snap *mesh.Snapshot, b *mesh.Backend) bool {
	return b.Registration != nil && b.At == snap.Self.Node && !b.Failing()
}
