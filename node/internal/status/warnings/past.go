package warnings

import (
	"cmp"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/proxy/requestlog"
)

const (
	minRecorded    = 5 * time.Second // a shorter warning is mostly the time between two commands, or an upgrade
	recordInterval = time.Minute     // of a warning that lasts, so that a crash leaves a time at which it was last seen
)

// Past keeps warnings after their end.
type Past interface {
	// AddWarning must not block.
	AddWarning(requestlog.PastWarning)
}

func (e *entry) isWorthKeeping(now time.Time) bool {
	haveClientsFailed := e.Help == "clients-fail" && e.Severity == outage // a quick undo can end it within seconds
	return e.logged && e.Severity != advice && (haveClientsFailed || now.Sub(e.began) >= minRecorded)
}

func (t *Tracker) pastWarning(e *entry, state string, now time.Time) requestlog.PastWarning {
	snap, text := t.parts.Router.Snapshot(), cmp.Or(e.PathlessText, e.Text)
	if e.Help == "app-opened" { // its text has addresses of clients
		text = "app " + e.App + " denies all clients, but a rule without --app opens it to some"
	}
	return requestlog.PastWarning{
		Severity: e.Severity, Subject: Subject(e.Warning, snap), Help: e.Help, Text: clip(text, maxText),
		App: e.App, Senders: strings.Join(dispatch.Senders(snap, e.App), ","), State: state,
		Began:    now.Add(-now.Sub(e.began)).UTC().Truncate(time.Second), // the clock may have been set meanwhile
		LastSeen: now.UTC().Truncate(time.Second),
	}
}

// recordLocked passes a warning to the Past, and reports whether it did.
func (t *Tracker) recordLocked(e *entry, state string, now time.Time) bool {
	if t.parts.Past == nil || !e.isWorthKeeping(now) {
		return false
	}
	e.recorded = now
	t.parts.Past.AddWarning(t.pastWarning(e, state, now))
	return true
}

// recordOngoing records the current warnings whose last record has at least this age.
func (t *Tracker) recordOngoing(age time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	for _, e := range t.own {
		if isDue := e.ended.IsZero() && now.Sub(e.recorded) >= age; isDue && t.recordLocked(e, requestlog.EndUnknown, now) {
			t.Signal() // a kind that is not polled may end by time alone
		}
	}
}

// Ongoing returns the current warnings of this POP, as the Past will have them.
func (t *Tracker) Ongoing() (all []requestlog.PastWarning) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	for _, e := range t.own {
		if e.ended.IsZero() && e.isWorthKeeping(now) {
			all = append(all, t.pastWarning(e, requestlog.Ongoing, now))
		}
	}
	return all
}
