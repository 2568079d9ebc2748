package replication

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/mesh"
)

const (
	maxUnstored = 1000            // names that a failureStore remembers
	rejectedFor = 5 * time.Minute // for which it remembers a rejected record
)

// failureStore is a gossip.Store that remembers which changes it has failed to store since its last success.
type failureStore struct {
	gossip.Store

	mu         sync.Mutex
	unstored   map[string]bool
	missed     missedWrites
	rejected   crdt.Refusal // the last one of a row that operators write
	rejectedAt time.Time
}

// Apply implements gossip.Store.
func (s *failureStore) Apply(ctx context.Context, peer string, d crdt.Delta) (crdt.Applied, error) {
	applied, err := s.Store.Apply(ctx, peer, d)
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil {
		clear(s.unstored)
		s.missed = missedWrites{}
		return applied, nil
	}
	s.missed.add(d)
	for _, record := range d.Records {
		if len(s.unstored) < maxUnstored && record.Table != sqlite.Changes.Name { // the history only describes the others
			s.unstored[subject(record.Key)] = true
		}
	}
	return applied, err
}

// withHarmless is missedWrites.withHarmless. Only the first sync may use it, because these writes are not stored.
func (s *failureStore) withHarmless(heads crdt.VersionVector) crdt.VersionVector {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.missed.withHarmless(heads)
}

// noteRejected remembers the last of the rejected records. The heads advance past them, so they look stored.
func (s *failureStore) noteRejected(all []crdt.Refusal) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range all {
		if t := mesh.Tables.Get(f.Key.Table); t != nil && !t.ByPOPs {
			s.rejected, s.rejectedAt = f, time.Now()
		}
	}
}

// Rejected returns the subject and the fault of a record that this POP has recently rejected, or "".
func (r *Replication) Rejected() string {
	s := r.store
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.rejectedAt) > rejectedFor {
		return ""
	}
	return subject(s.rejected.Key) + ": " + s.rejected.Err.Error()
}

// Unstored returns the subjects of the failed changes. Backends come last, because they restrict nothing and can be many.
func (s *failureStore) Unstored() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	var first, backends []string
	for _, name := range slices.Sorted(maps.Keys(s.unstored)) {
		if strings.HasPrefix(name, "backend") {
			backends = append(backends, name)
		} else {
			first = append(first, name)
		}
	}
	return append(first, backends...)
}

// subject returns the service or backend of a row. Of other rows it returns only the table, because their ids can be
// addresses of clients, which the role read must not see.
func subject(k crdt.Key) string {
	table, id, _ := strings.Cut(strings.TrimPrefix(shortName(k), sqlite.Options.Name+"/"), "/")
	if k.Table == sqlite.Options.Name {
		id, _, _ = strings.CutLast(id, "/") // without the name of the option
	}
	if table == sqlite.Services.Name || table == sqlite.Backends.Name {
		return strings.TrimSuffix(table, "s") + " " + id
	}
	return strings.ReplaceAll(table, "_", " ")
}
