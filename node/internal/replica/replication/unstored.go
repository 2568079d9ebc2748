package replication

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/gossip"
)

const maxUnstored = 1000 // names that a failureStore remembers

// failureStore is a gossip.Store that remembers which changes it has failed to store since its last success.
type failureStore struct {
	gossip.Store

	mu       sync.Mutex
	unstored map[string]bool
}

// Apply implements gossip.Store.
func (s *failureStore) Apply(ctx context.Context, peer string, d crdt.Delta) (crdt.Applied, error) {
	applied, err := s.Store.Apply(ctx, peer, d)
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil {
		clear(s.unstored)
		return applied, nil
	}
	for _, record := range d.Records {
		if len(s.unstored) < maxUnstored && record.Table != sqlite.Changes.Name { // the history only describes the others
			s.unstored[subject(record.Key)] = true
		}
	}
	return applied, err
}

// Unstored returns the subjects of those changes. Backends come last, because they restrict nothing and can be many.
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
	if last := strings.LastIndex(id, "/"); k.Table == sqlite.Options.Name && last >= 0 {
		id = id[:last] // without the name of the option
	}
	if table == sqlite.Services.Name || table == sqlite.Backends.Name {
		return strings.TrimSuffix(table, "s") + " " + id
	}
	return strings.ReplaceAll(table, "_", " ")
}
