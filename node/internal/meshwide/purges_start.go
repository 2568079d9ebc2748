package meshwide

import (
	"context"

	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// purgeAfterStart makes up for the purges that a POP can miss when it starts. It repeats those of the last
// moments before. Then it keeps emptying the cache while the other POPs may take it for stopped.
func (p *Purges) purgeAfterStart(ctx context.Context) {
	if !loops.Sleep(ctx, replicaLag) {
		return
	}
	p.drop(p.beforeStart)
	for ok := true; ok && len(p.cfg.Peers.POPs().Notified) > 0; ok = loops.Sleep(ctx, replicaLag) {
		for _, s := range p.cfg.Snapshot().Services {
			if s.Cache {
				p.cfg.Drop(s.App, nil, nil)
			}
		}
	}
}
