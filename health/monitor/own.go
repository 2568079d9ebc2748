package monitor

import (
	"time"

	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/health"
)

// ownVerdicts are the verdicts of this POP, and what the other POPs know of them. Monitor.mu guards them.
type ownVerdicts struct {
	all      map[string]health.Verdict
	failing  map[string]bool           // those that say down
	added    map[string]health.Verdict // those that do not come from checks
	changed  map[string]bool           // where all may differ from sent
	sent     map[string]health.Verdict // as all other POPs have received them
	reported map[string]bool           // backends for which some other POP may have a verdict of this POP
}

func newOwnVerdicts() ownVerdicts {
	return ownVerdicts{all: map[string]health.Verdict{}, failing: map[string]bool{}, changed: map[string]bool{},
		sent: map[string]health.Verdict{}, reported: map[string]bool{}}
}

func (o *ownVerdicts) set(id string, v health.Verdict) {
	o.remove(id)
	o.all[id], o.changed[id] = v, true
	if !v.Up {
		o.failing[id] = true
	}
}

func (o *ownVerdicts) remove(id string) {
	delete(o.all, id)
	delete(o.failing, id)
	delete(o.changed, id)
	if o.reported[id] {
		o.changed[id] = true
	}
}

// addChanges adds the differences since its last call to a load report that all other POPs get.
func (o *ownVerdicts) addChanges(l *gossip.Load, now time.Time) {
	l.Verdicts = map[string]gossip.LoadVerdict{}
	for id := range o.changed {
		verdict, exists := o.all[id]
		sent, wasSent := o.sent[id]
		switch {
		case exists && (!wasSent || sent != verdict):
			l.Verdicts[id], o.sent[id], o.reported[id] = loadVerdict(verdict, now), verdict, true
		case !exists && o.reported[id]:
			l.Unchecked = append(l.Unchecked, id)
			delete(o.sent, id)
			delete(o.reported, id)
		}
	}
	if len(o.changed) > 0 {
		o.changed = map[string]bool{} // a map that was large once would stay slow
	}
}

// addAll adds all verdicts to a load report that one other POP gets.
func (o *ownVerdicts) addAll(l *gossip.Load, now time.Time) {
	l.Verdicts = make(map[string]gossip.LoadVerdict, len(o.all))
	for id, verdict := range o.all {
		l.Verdicts[id], o.reported[id] = loadVerdict(verdict, now), true
	}
}

func loadVerdict(v health.Verdict, now time.Time) gossip.LoadVerdict {
	return gossip.LoadVerdict{Up: v.Up, For: min(max(0, now.Sub(v.Since)), gossip.MaxLoadFor), Why: v.Why}
}
