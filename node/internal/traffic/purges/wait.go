package purges

import (
	"context"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/node/internal/members/poplist"
	"github.com/edgeproxy/edgeproxy/node/internal/members/questions"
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
		answers, _ := p.ask(ctx, p.cfg.Peers.POPs().Peers, p.idsFor(id, r))
		if pending = slices.DeleteFunc(pending, func(name string) bool { return answers[name] }); len(pending) > 0 {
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

// hasApplied reports whether this POP has applied one of these rows. It waits a moment for that.
func (p *Purges) hasApplied(ctx context.Context, _ string, ids []string) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, questions.Timeout/2)
	defer cancel()
	for {
		p.mu.Lock()
		applied, changed := p.applied, p.changed
		p.mu.Unlock()
		if slices.ContainsFunc(ids, func(id string) bool { _, has := applied[id]; return has }) {
			return true, nil
		}
		select {
		case <-ctx.Done():
			return false, nil
		case <-changed:
		}
	}
}
