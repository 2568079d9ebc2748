package warnings

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/geo/steering"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/proxy/requestlog"
	"github.com/rs/zerolog"
)

const (
	pollInterval = 2 * time.Second
	maxPause     = 10 * time.Second // after a slow poll, which may only have waited for a stuck part
	// echoTime is the time after the end of a warning in which the reports of other POPs may still have it.
	echoTime = 5 * time.Second
)

// Feed sends the warnings to the clients that watch them.
type Feed interface {
	SetWarnings(all []api.AppWarning, now time.Time)
	Watchers() int
}

// Tracker holds the current warnings, and logs when one of this POP begins or ends. It is safe for concurrent use.
type Tracker struct {
	parts     Parts
	feed      Feed
	log       zerolog.Logger
	changed   atomic.Bool // see Signal
	far       farRequests
	atDefault listenerApps
	dryRuns   dryRuns
	emptyApps emptyApps
	tokens    agentTokens

	mu      sync.Mutex
	updated time.Time // start of the last update that was applied
	own     map[key]*entry
	remote  []api.Warning // as List has last decoded them
}

// key identifies a warning while its text changes.
type key struct{ id, severity, subject string }

func keyOf(w api.Warning) key { return key{w.Help, w.Severity, w.Subject} }

// entry is a warning that this POP has found.
type entry struct {
	api.Warning
	kind         *kind
	began, ended time.Time
	recorded     time.Time // when the Past last got it
	logged       bool
}

// NewTracker returns a tracker without warnings.
func NewTracker(parts Parts, feed Feed, log zerolog.Logger) *Tracker {
	return &Tracker{parts: parts, feed: feed, log: log, own: map[key]*entry{}}
}

// Signal makes the next poll look for all kinds. Call it after a change of rows, health or members.
func (t *Tracker) Signal() { t.changed.Store(true) }

// Run polls until ctx ends, within a loops.Budget.
func (t *Tracker) Run(ctx context.Context) {
	defer t.recordOngoing(0)
	budget := loops.BackgroundBudget(maxPause)
	for pause := time.Duration(0); ; {
		if !loops.Sleep(ctx, loops.UntilTick(pollInterval)+pause.Truncate(pollInterval)) {
			return
		}
		began := time.Now()
		switch changed := t.changed.Swap(false); {
		case t.feed.Watchers() > 0:
			t.List()
		case changed: // the reports of the other POPs are decoded only for a reader
			t.publish(t.update(everyKind))
		default:
			sent := t.sentKinds()
			t.update(func(k *kind) bool { return k.polled || sent[k] })
		}
		t.recordOngoing(recordInterval)
		pause = budget.Spend(began, time.Now())
	}
}

// sentKinds returns the kinds of which this POP sends warnings. The other POPs must soon learn of their end.
func (t *Tracker) sentKinds() map[*kind]bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	sent := map[*kind]bool{}
	for _, e := range t.own {
		sent[e.kind] = e.kind.local
	}
	return sent
}

func everyKind(*kind) bool { return true }

// List returns the current warnings of all POPs, the worst first. Advice is in adviceOnly, unless its kind is prominent.
func (t *Tracker) List() (list, adviceOnly []api.Warning) {
	v := t.update(everyKind)
	remote := received(v)
	t.mu.Lock()
	t.remote = remote
	t.mu.Unlock()
	for _, w := range t.publish(v) {
		if i := kindIndex(w); w.Severity != advice || i >= 0 && kinds[i].prominent {
			list = append(list, w)
		} else {
			adviceOnly = append(adviceOnly, w)
		}
	}
	return list, adviceOnly
}

// publish sends the own and the remote warnings to the feed, and returns them, the worst first.
func (t *Tracker) publish(v *view) []api.Warning {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := slices.DeleteFunc(slices.Clone(t.remote), func(w api.Warning) bool { return t.own[keyOf(w)] != nil })
	for _, e := range t.own {
		if e.ended.IsZero() {
			all = append(all, e.Warning)
		}
	}
	slices.SortFunc(all, worstFirst)
	putMisdirectionsFirst(all, v)
	setGroups(all, v)
	setCauses(all, v)
	omitContainedUndos(all)
	for i, w := range all {
		all[i].Senders = strings.Join(dispatch.Senders(v.snap, w.App), ",")
	}
	t.feed.SetWarnings(forWatchers(all, v.Losses), v.now)
	return all
}

// setGroups puts the warnings about an app, and about those of its --to and --fallback, into the group of its first
// outage. So it does with the targets of routes that a change has left without a backend. all has the worst first.
func setGroups(all []api.Warning, v *view) {
	groups := map[string]string{} // by app
	for i, w := range all {
		if w.Severity == advice || !isAboutServing(w) {
			continue
		}
		if w.Severity == outage && groups[w.App] == "" {
			groups[w.App] = cmp.Or(w.App, "(no app)")
			for _, way := range append(v.misdirectedWays(w), dispatch.Own(v.snap, w.App)) {
				groups[way.Target.App] = cmp.Or(groups[way.Target.App], groups[w.App])
				for _, app := range way.Apps {
					groups[app.Name] = cmp.Or(groups[app.Name], groups[w.App])
				}
			}
		}
		all[i].Group = groups[w.App]
	}
}

// isAboutServing reports whether a warning can be the effect or a cause of an app's outage.
func isAboutServing(w api.Warning) bool {
	k := kindIndex(w)
	return k >= 0 && (kinds[k].grouped || kinds[k].aboutBackends)
}

// kindIndex returns the position of the warning's kind in kinds, or -1 if only a later version knows it.
func kindIndex(w api.Warning) int {
	return slices.IndexFunc(kinds, func(k kind) bool { return k.id == w.Help })
}

func worstFirst(a, b api.Warning) int {
	rank := func(w api.Warning) int { return slices.Index([]string{outage, risk, advice}, w.Severity) }
	return cmp.Or(rank(a)-rank(b), kindIndex(a)-kindIndex(b), cmp.Compare(a.Subject, b.Subject), cmp.Compare(a.Help, b.Help))
}

// forWatchers adds the number of lost backends to the warnings about losses.
func forWatchers(all []api.Warning, losses []api.AppWarning) (events []api.AppWarning) {
	for _, w := range all {
		event := api.AppWarning{App: w.App, Warning: w}
		isSource := func(l api.AppWarning) bool { return strings.HasPrefix(w.Text, l.Text) } // adjustToSites may have added to it
		if i := slices.IndexFunc(losses, isSource); i >= 0 {
			event.Lost = losses[i].Lost
		}
		events = append(events, event)
	}
	return events
}

// update finds the warnings of the selected kinds. It holds no lock meanwhile, because a part may be stuck.
func (t *Tracker) update(selected func(*kind) bool) *view {
	p, v := &t.parts, t.newView()
	found := map[key]*entry{}
	for i := range kinds {
		if k := &kinds[i]; selected(k) {
			for _, w := range k.find(v) {
				k.complete(&w, p.Self)
				if k.aboutBackends {
					adjustToSites(&w, v.snap)
				}
				found[keyOf(w)] = cmp.Or(found[keyOf(w)], &entry{Warning: w, kind: k, began: v.now})
			}
		}
	}
	state := p.Readiness.State()
	t.mu.Lock()
	defer t.mu.Unlock()
	if v.now.Before(t.updated) { // a later update was faster, but it may have selected fewer kinds
		maps.DeleteFunc(found, func(id key, e *entry) bool { return t.own[id] != nil && !t.own[id].ended.IsZero() })
	} else {
		t.updated = v.now
	}
	t.endLocked(found, selected, v.now)
	t.beginLocked(found, state != steering.Starting && state != steering.Stopping)
	p.Router.SetNotes(notesTopic, encode(t.toSendLocked(v.now)))
	return v
}

// complete fills in what find has left to the declaration.
func (k *kind) complete(w *api.Warning, self string) {
	w.Help, w.Severity, w.Command = k.id, cmp.Or(w.Severity, k.severity), cmp.Or(w.Command, k.command)
	if w.Severity == outage {
		w.Extent = cmp.Or(w.Extent, k.extent)
	}
	if k.local {
		w.POP = self
	}
	w.Subject = cmp.Or(w.Subject, w.App, w.POP)
}

// endLocked ends the warnings of the selected kinds that were not found again.
func (t *Tracker) endLocked(found map[key]*entry, selected func(*kind) bool, now time.Time) {
	for id, e := range t.own {
		switch {
		case !e.ended.IsZero():
			if now.Sub(e.ended) > echoTime {
				delete(t.own, id)
			}
		case selected(e.kind) && found[id] == nil && !e.began.After(now):
			t.recordLocked(e, requestlog.Ended, now)
			if e.ended = now; e.logged {
				t.log.Info().Str("id", e.Help).Str("subject", e.Subject).Dur("lasted_ms", now.Sub(e.began)).Msg("warning ends")
			}
		}
	}
}

// beginLocked stores the warnings that were found. If log is false, the new ones are logged by a later call.
func (t *Tracker) beginLocked(found map[key]*entry, log bool) {
	for id, e := range found {
		if old := t.own[id]; old != nil && old.ended.IsZero() {
			e.began, e.logged, e.recorded = old.began, old.logged, old.recorded
		}
		if t.own[id] = e; e.Since.IsZero() {
			e.Since = e.began.UTC()
		}
		if log && !e.logged {
			e.logged = true
			t.log.Warn().Str("id", e.Help).Str("severity", e.Severity).Str("subject", e.Subject).Str("text", e.Text).Str("command", e.Command).Msg("warning begins")
		}
	}
}

// toSendLocked returns the warnings for the other POPs. One that a change has caused waits for the next poll,
// because the operator's next command often ends it.
func (t *Tracker) toSendLocked(now time.Time) (all []api.Warning) {
	for _, e := range t.own {
		if e.kind.local && e.ended.IsZero() && (e.kind.polled || now.Sub(e.began) > pollInterval/2) {
			all = append(all, e.Warning)
		}
	}
	slices.SortFunc(all, worstFirst)
	return all
}
