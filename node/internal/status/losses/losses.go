// Package losses acts when backends stop serving. It warns if a change has taken most of an app's
// serving backends away, or has sent a service to apps without any, with the command that undoes the change. And it ends the open connections
// to lost backends, for the services that want it.
//
//	m := losses.New(router, health, recentChanges)
//	go feed.Follow(ctx, m.Check) // calls it after each change
//	warnings := m.Warnings()
//
//	e := losses.NewEnder(router, server, log)
//	go feed.Follow(ctx, e.End)
//
// A CapacityMonitor decides which apps have lost backends. A Monitor looks for the cause in the
// history of the rows. It blames a change only if the backend served until then, and the change fits the
// reason why it does not serve now. A loss without a change, as when a region fails, is not reported here.
package losses

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/history"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

const (
	maxSearches   = 100                   // in the history for the cause of a loss
	answerTimeout = time.Second           // for which the answer to a change waits for its entry in the history
	answerPause   = 50 * time.Millisecond // between two searches for an answer
)

// MaxUndone is the largest number of changes in the undo command of a warning.
const MaxUndone = 5

// ChangesFunc returns the changes of the operators' rows that were made within a duration before now,
// the latest first.
type ChangesFunc func(ctx context.Context, within time.Duration) ([]history.Change, error)

// Health has the results of health checks.
type Health interface {
	Verdicts(id string) []api.Verdict
}

// Monitor warns about changes that have taken most of an app's serving backends away. It is safe for
// concurrent use.
type Monitor struct {
	router  *route.Router
	health  Health
	changes ChangesFunc
	current atomic.Pointer[[]api.AppWarning] // as of the last check

	mu       sync.Mutex
	capacity CapacityMonitor
	tracked  side                    // at the last check
	edited   map[backendKey]*backend // those that serve, and whose setup has changed
	lost     map[backendKey]*backend // those that have served until recently
	services map[string]*service     // those with --to or routes
	serving  map[string]int          // number of backends by app, at the last check
	pending  time.Time               // of the latest loss whose cause may still be found; zero if there is none
}

// New returns a monitor that has not seen any backends yet.
func New(router *route.Router, h Health, changes ChangesFunc) *Monitor {
	return &Monitor{router: router, health: h, changes: changes, edited: map[backendKey]*backend{}, lost: map[backendKey]*backend{}, serving: map[string]int{}}
}

// Check counts the serving backends, and looks for the causes of losses. It reports whether it must be
// called again soon, because the history may not contain a cause yet.
func (m *Monitor) Check(ctx context.Context) (again bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now, snap := time.Now(), m.router.Snapshot()
	m.capacity.Update(m.track(snap, now), now)
	recent := sync.OnceValue(func() *recentRows {
		changes, _ := m.changes(ctx, maxCauseDelay) // the next search may succeed
		return newRecentRows(changes, snap)
	})
	suspects := m.suspects()
	m.pending = time.Time{}
	warnings := m.misdirected(snap, m.serving, recent, now)
	misdirected := len(warnings)
	for _, loss := range m.capacity.Losses() {
		retired := snap.NamedBy[loss.App] == "" && !slices.Contains(dispatch.Own(snap, loss.App).Open(), loss.App)
		sentThere := func(w api.AppWarning) bool { return slices.Contains(dispatch.Own(snap, w.App).Open(), loss.App) }
		if retired || slices.ContainsFunc(warnings[:misdirected], sentThere) || m.router.Primary(loss.App) != "" { // its clients needed none of the lost backends
			continue
		}
		cause := m.explain(loss, suspects[loss.App], recent)
		isReplaced := loss.Left > 0 && areDeploys(cause)
		if cause != nil && !isReplaced && !removedOnPurpose(snap, loss.App, cause) {
			text := fmt.Sprintf("%s: a change took %d of %d backends out of service", cmp.Or(loss.App, "(no app)"), loss.Before-loss.Left, loss.Before)
			warnings = append(warnings, api.AppWarning{App: loss.App, Lost: loss.Before - loss.Left, Warning: newWarning(text, loss.Since, cause)})
		}
	}
	m.current.Store(&warnings)
	return !m.pending.IsZero()
}

// suspects returns the backends that a change may have taken away, by app.
func (m *Monitor) suspects() map[string][]*backend {
	byApp := map[string][]*backend{}
	for _, b := range m.lost {
		if m.maybeChanged(b) {
			byApp[b.app] = append(byApp[b.app], b)
		}
	}
	return byApp
}

// explain returns the changes whose undoing brings back at least half of the lost backends, the latest first.
func (m *Monitor) explain(loss Loss, suspects []*backend, recent func() *recentRows) (cause []history.Change) {
	explained := 0
	for _, b := range suspects {
		if b.others >= loss.Before { // the app was complete without it
			continue
		}
		if len(b.cause) == 0 && b.searches < maxSearches {
			b.searches++
			if b.cause = recent().causeOf(b); len(b.cause) == 0 && loss.Since.After(m.pending) {
				m.pending = loss.Since
			}
		}
		if len(b.cause) > 0 && loss.Since.Sub(b.lostAt) <= maxCauseDelay {
			explained, cause = explained+1, append(cause, b.cause...)
		}
	}
	if 2*explained < loss.Before-loss.Left {
		return nil
	}
	slices.SortFunc(cause, func(a, b history.Change) int { return cmp.Or(cmp.Compare(b.At, a.At), cmp.Compare(b.ID, a.ID)) })
	return slices.CompactFunc(cause, func(a, b history.Change) bool { return a.ID == b.ID })
}

func newWarning(text string, since time.Time, changes []history.Change) api.Warning {
	w := api.Warning{Text: text, Since: since.UTC(), Command: "edgeproxy undo"}
	for _, c := range changes {
		w.Command += " " + c.ID
	}
	if len(changes) > MaxUndone {
		w.Command = "edgeproxy history --since 5m"
	}
	return w
}

// Warnings returns the losses that a change has caused, as of the last check.
func (m *Monitor) Warnings() []api.AppWarning {
	if all := m.current.Load(); all != nil {
		return *all
	}
	return nil
}

// WarningsSince returns the warnings about lost backends since begin, when a change was made. It waits up to a
// second for the history to contain the change.
func (m *Monitor) WarningsSince(ctx context.Context, begin time.Time) (texts []string) {
	for {
		m.Check(ctx)
		for _, w := range m.Warnings() {
			if w.Lost > 0 && !w.Since.Before(begin) {
				texts = append(texts, w.String())
			}
		}
		if len(texts) > 0 || !m.searchesSince(begin) || time.Since(begin) > answerTimeout {
			return texts
		}
		if !loops.Sleep(ctx, answerPause) {
			return nil
		}
	}
}

// searchesSince reports whether there is a loss since begin whose cause may still be found.
func (m *Monitor) searchesSince(begin time.Time) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return !m.pending.Before(begin)
}
