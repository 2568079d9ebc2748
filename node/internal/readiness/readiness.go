// Package readiness decides whether clients should come to a POP. It announces a state to the other POPs, and
// returns the reasons if clients should not come.
//
//	r := readiness.New(db, upgraded)
//	r.Watch("us-1", p, w, router, alerts, sessions)
//	go r.Announce(ctx)
//	r.SetReady()
//
// A Watchdog notifies systemd while the POP's loops make progress, and tells a disk that hangs from a deadlock (watchdog.go).
package readiness

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/geo/steering"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/datalayer"
	"github.com/edgeproxy/edgeproxy/node/internal/replication/pops"
)

const announceInterval = 250 * time.Millisecond // between two checks of the state

// Alerts has the receivers of alerts, whose URLs are encrypted for each POP.
type Alerts interface {
	// AwaitsURLs reports whether a living POP has yet to give this one the URL of an alert.
	AwaitsURLs() bool
}

// Sessions has the bindings of affinity keys.
type Sessions interface {
	// AwaitsTable reports whether this POP has yet to get them from the others.
	AwaitsTable() bool
	// AwaitsMissedKeys reports whether a process that has taken over has yet to get those from the time of the handover.
	AwaitsMissedKeys() bool
}

// Readiness decides whether clients should come to this POP. It is safe for concurrent use.
type Readiness struct {
	db       *datalayer.Database
	upgraded bool
	wasAlone bool // see InheritAlone

	self     string // set by Watch, as the next five
	pops     *pops.POPs
	watchdog *Watchdog
	router   mesh.SnapshotSource
	alerts   Alerts
	sessions Sessions

	rowsSince func() time.Time // time of its first call

	ready    chan struct{} // closed once traffic is served
	stopping atomic.Bool
	draining atomic.Bool
}

// New returns the readiness of a POP that starts. upgraded means that this process takes over from another one,
// and continues its state.
func New(db *datalayer.Database, upgraded bool) *Readiness {
	return &Readiness{db: db, upgraded: upgraded, rowsSince: sync.OnceValue(time.Now), ready: make(chan struct{})}
}

// Watch sets further sources of reasons. self is the name of this POP. Call it before State, NotReady and Announce.
func (r *Readiness) Watch(self string, p *pops.POPs, w *Watchdog, router mesh.SnapshotSource, alerts Alerts, sessions Sessions) {
	r.self, r.pops, r.watchdog, r.router, r.alerts, r.sessions = self, p, w, router, alerts, sessions
}

// SetReady records that traffic is served. It is called once.
func (r *Readiness) SetReady() { close(r.ready) }

// Ready returns a channel that is closed when traffic is served.
func (r *Readiness) Ready() <-chan struct{} { return r.ready }

// Starting reports whether traffic is not served yet.
func (r *Readiness) Starting() bool {
	select {
	case <-r.ready:
		return false
	default:
		return true
	}
}

// SetStopping records that the POP still accepts clients, but none should come.
func (r *Readiness) SetStopping() { r.stopping.Store(true) }

// SetDraining records that the POP accepts no more clients.
func (r *Readiness) SetDraining() { r.draining.Store(true) }

// Stopping reports whether SetStopping or SetDraining was called.
func (r *Readiness) Stopping() bool { return r.stopping.Load() || r.draining.Load() }

// State returns the state of this POP. A process that takes over continues the one before.
func (r *Readiness) State() steering.State {
	var states []steering.State
	if r.Starting() && !r.upgraded {
		states = append(states, steering.Starting)
	}
	if r.Stopping() {
		states = append(states, steering.Stopping)
	}
	if _, out := r.pops.Maintenance(r.self); out {
		states = append(states, steering.Maintenance)
	}
	if len(r.waitingReason()) > 0 {
		states = append(states, steering.Starting)
	}
	if len(r.faults()) > 0 {
		states = append(states, steering.Failing)
	}
	return steering.Of(states...)
}

// NotReady returns the reasons why no traffic should be sent to this POP.
func (r *Readiness) NotReady() []string {
	var reasons []string
	if r.Starting() {
		reasons = append(reasons, "starting")
	}
	if r.draining.Load() {
		reasons = append(reasons, "draining")
	} else if r.stopping.Load() {
		reasons = append(reasons, "stopping")
	}
	if m, out := r.pops.Maintenance(r.self); out {
		reasons = append(reasons, pops.MaintenanceText(m))
	}
	reasons = append(reasons, r.faults()...)
	return append(reasons, r.waitingReason()...)
}

// faults returns the faults that make this POP worse than the other POPs.
func (r *Readiness) faults() (reasons []string) {
	if stuck := r.watchdog.Stuck(); stuck != "" {
		reasons = append(reasons, "no progress: "+stuck)
	} else if err := r.db.Loader().Err(); err != nil { // this takes a lock that a stuck loop may hold
		reasons = append(reasons, err.Error())
	}
	if m := r.db.Replication(); m != nil {
		reasons = append(reasons, m.Faults()...)
	}
	return reasons
}

// AwaitedRows returns a reason while this POP must accept no client, because it may lack rows of the other POPs.
// A process that takes over waits only for guards in quarantine, because the one before it has had the first sync.
func (r *Readiness) AwaitedRows() []string {
	switch m := r.db.Replication(); {
	case m == nil:
		return nil
	case r.upgraded:
		return m.AwaitedGuards()
	default:
		return m.Waiting()
	}
}

// InheritAlone records whether no other POP has answered the old process. Then no key of theirs is worth a wait.
// Call it before AwaitsSessions.
func (r *Readiness) InheritAlone(wasAlone bool) { r.wasAlone = wasAlone }

// AwaitsSessions implements route.KeySource. A process that takes over stays ready meanwhile, because it has nearly all keys.
func (r *Readiness) AwaitsSessions() bool {
	switch {
	case time.Since(r.rowsSince()) > keyTimeout:
		return false
	case r.upgraded:
		return !r.wasAlone && r.sessions.AwaitsMissedKeys()
	}
	return r.sessions.AwaitsTable()
}

// waitingReason returns a reason while this POP waits for rows, private keys, the URLs of alerts or affinity keys.
func (r *Readiness) waitingReason() []string {
	if reasons := r.AwaitedRows(); len(reasons) > 0 {
		return reasons
	}
	if m := r.db.Replication(); m != nil {
		if reason := m.Unjoined(r.upgraded); reason != "" {
			return []string{reason}
		}
	}
	switch {
	case time.Since(r.rowsSince()) > keyTimeout, r.upgraded: // in this order, because the first call starts the time
	case r.awaitsKeys():
		return []string{"waiting for the private keys of the ACME certificates"}
	case r.alerts.AwaitsURLs():
		return []string{"waiting for the URLs of the alerts"}
	case r.sessions.AwaitsTable():
		return []string{"waiting for the affinity keys of the other POPs"}
	}
	return nil
}

// Announce sends each change of the state to the other POPs, until ctx ends. It also ends the maintenance of this
// POP when its time has come.
func (r *Readiness) Announce(ctx context.Context) {
	every := loops.NewTicker(announceInterval)
	defer every.Stop()
	for {
		if m := r.db.Replication(); m != nil {
			m.Membership.SetState(r.State())
			r.pops.EndMaintenance(ctx)
		}
		select {
		case <-ctx.Done():
			return
		case <-every.C:
		}
	}
}
