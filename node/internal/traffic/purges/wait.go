package purges

import (
	"context"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/node/internal/members/poplist"
)

// askInterval is the pause before POPs that have not confirmed a purge are asked again.
const askInterval = 100 * time.Millisecond

// await waits until all POPs have applied a row, or for limit.
func (p *Purges) await(ctx context.Context, id string, r row, limit time.Duration) api.Purged {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	pops := p.cfg.Peers.POPs()
	all := slices.Clone(pops.Missing)
	for _, peer := range pops.Peers {
		all = append(all, peer.Name)
	}
	slices.Sort(all)
	all = slices.Compact(all)
	pending := without(all, pops.Lacking(poplist.Purges)) // these keep nothing
	for len(pending) > 0 && ctx.Err() == nil {
		if pending = without(pending, p.pop.PurgedAt(ctx, p.idsFor(id, r))); len(pending) > 0 {
			select {
			case <-ctx.Done():
			case <-time.After(askInterval):
			}
		}
	}
	return api.Purged{POPs: len(all) + 1, Pending: pending}
}

func without(names, others []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(others, name) })
}

// idsFor returns the id of a row. If a later purge has replaced the row, it adds the ids of those that cover it.
func (p *Purges) idsFor(id string, r row) []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	ids := []string{id}
	if _, exists := p.applied[id]; !exists {
		for laterID, later := range p.applied {
			if later.covers(r) {
				ids = append(ids, laterID)
			}
		}
	}
	return ids
}

// AwaitAny waits until this POP has applied one of these rows. It returns false if ctx ends first.
func (p *Purges) AwaitAny(ctx context.Context, ids []string) bool {
	for {
		p.mu.Lock()
		applied, changed := p.applied, p.changed
		p.mu.Unlock()
		if slices.ContainsFunc(ids, func(id string) bool { _, has := applied[id]; return has }) {
			return true
		}
		select {
		case <-ctx.Done():
			return false
		case <-changed:
		}
	}
}
