package meshwide

import (
	"context"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/questions"
	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// askInterval is the pause before POPs that have not confirmed a purge are asked again.
const askInterval = 100 * time.Millisecond

// await waits until all POPs have applied a row or stopped, or for limit.
func (p *Purges) await(ctx context.Context, id string, r row, limit time.Duration) api.Purged {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	pops := poplist.AwaitRoster(ctx, p.cfg.Peers)
	result := api.Purged{POPs: len(pops.Names()) + 1}
	if pops.LacksRoster {
		result.Pending = pops.Names()
		return result
	}
	unconfirmed := pops.Names()
	for pause := time.Duration(0); ; pause = askInterval {
		pops = p.cfg.Peers.POPs()
		result.Pending = without(unconfirmed, pops.Stopped)
		result.Stopped = without(unconfirmed, result.Pending)
		if len(result.Pending) == 0 || ctx.Err() != nil || !loops.Sleep(ctx, pause) {
			return result
		}
		isDone := func(peer poplist.POP) bool { return !slices.Contains(result.Pending, peer.Name) }
		purged, _ := p.ask(ctx, slices.DeleteFunc(slices.Clone(pops.Peers), isDone), p.idsFor(id, r))
		unconfirmed = slices.DeleteFunc(unconfirmed, func(name string) bool { return purged[name] })
	}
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
