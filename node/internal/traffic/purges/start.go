package purges

import (
	"context"

	"github.com/edgeproxy/edgeproxy/internal/loops/sleep"
)

// purgeAfterStart makes up for the purges that a POP can miss when it starts. It repeats those of the last
// moments before. Then it keeps emptying the cache while the other POPs may take it for stopped.
func (p *Purges) purgeAfterStart(ctx context.Context) {
	if !sleep.For(ctx, replicaLag) {
		return
	}
	p.drop(p.beforeStart)
	if p.cfg.Upgraded || !p.startedCutOff() {
		return
	}
	p.log.Info().Msg("no other POP answers since the start: cached responses are kept for at most 10 s until one does")
	for ok := true; ok && p.startedCutOff(); ok = sleep.For(ctx, replicaLag) {
		for _, s := range p.cfg.Snapshot().Services {
			if s.Cache {
				p.cfg.Drop(s.App, nil, nil)
			}
		}
	}
}

// startedCutOff reports whether this process has met no other POP, although one may be running.
func (p *Purges) startedCutOff() bool {
	pops := p.cfg.Peers.POPs()
	return len(pops.Peers) == 0 && len(without(pops.Missing, pops.Stopped)) > 0
}
