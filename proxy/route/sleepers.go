package route

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/wake"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// A client that finds no room waits if its app has a sleeping backend. Reports carry the number of such clients to
// the POPs of the agents, where package wake decides which backends start.

const (
	demandTopic    = "wake" // of the notes with a wake.Demand
	maxDemandNotes = 256    // in a report

	stateTopic     = "sleep"     // of the notes with a wake.State; their App is the ID of the backend
	lacksRowsTopic = "lacksrows" // its one note asks for all states
)

// hasSleeper reports whether an app has a backend that only allows, and that an agent can start.
func (t *Table) hasSleeper(app string, only Only) bool {
	return t.sleepers.HasApp(app) && mesh.Any(t.sleepers.OfApp(app), func(b *mesh.Backend) bool { return b.MayWake() && only.allows(b) })
}

// Sleepers describes the sleeping backends that may serve a client.
type Sleepers struct {
	Exist    bool
	App      string
	IsNeeded bool // one of them starts, or no backend is awake
}

func (t *Table) sleepersFor(q Query, only Only) (found Sleepers) {
	candidates := t.sleepers.All()
	if only.Backend != "" {
		candidates = t.sleepers.WithPrefix(only.Backend)
	} else if q.App != "" {
		candidates = t.sleepers.OfApp(q.App)
	}
	isAwake := t.backendsFor(q).hasTarget(func(target *Target) bool { return only.allows(target.Backend) })
	for b := range candidates {
		if !t.serves(b, q) || !only.allows(b) {
			continue
		}
		if !found.Exist {
			found.Exist, found.App = true, b.App
		}
		if !isAwake || b.SleepState() == mesh.Starting {
			found.IsNeeded = true
			break
		}
	}
	return found
}

// SleepersFor returns the sleeping backends that may serve a client, in the app that a pick chooses.
func (r *Router) SleepersFor(q Query, only Only, now time.Time) Sleepers {
	t := r.tableFor(q)
	if t.sleepers.Len() == 0 {
		return Sleepers{}
	}
	q.App = r.AppFor(q, only, nil, now)
	return t.sleepersFor(q, only)
}

// HasSleepers reports whether one of a service's apps has a sleeping backend.
func (r *Router) HasSleepers(service string) bool {
	t := r.table.Load()
	return slices.ContainsFunc(t.servingApps(Query{App: service}), t.sleepers.HasApp)
}

// IsAllAsleep reports whether the apps that share a service's clients have sleeping backends, and none that is awake.
func (r *Router) IsAllAsleep(service string) bool {
	t := r.table.Load()
	apps := []string{service}
	if sp := t.splits[service]; sp != nil {
		apps = slices.DeleteFunc(slices.Clone(sp.apps), func(app string) bool { return !sp.hasShare(app) })
	}
	isAwake := func(app string) bool { return t.app(app) != nil }
	mayWake := func(app string) bool { return t.hasSleeper(app, Only{}) }
	return slices.ContainsFunc(apps, mayWake) && !slices.ContainsFunc(apps, isAwake)
}

// countFarClient counts a client without affinity for Slot.FarClients, while some backend sleeps.
func (t *Table) countFarClient(target *Target, tier int) {
	if t.sleepers.Len() > 0 && tierReasons[tier] == ReasonOtherRegion {
		target.Slot.ensureUsage().farClients.Add(1)
	}
}

// FarClients returns the number of new clients that have got a backend although it is neither in their region nor in
// the POP's. It counts only while some backend sleeps.
func (s *Slots) FarClients(id string) int64 {
	if slot := s.find(id); slot != nil {
		return slot.readUsage().farClients.Load()
	}
	return 0
}

// Usage returns this POP's use of a backend. It returns false while an older process admits clients that are not counted yet.
func (r *Router) Usage(id string) (wake.Usage, bool) {
	b, s := r.Snapshot().Backends.Get(id), r.Slots.find(id) // the row first: with one that says asleep, no connection follows
	if s == nil {
		return wake.Usage{}, true
	}
	connections := s.Connections() // before the streams, because a request can become a free stream
	streams, _ := s.streams()
	return wake.UsageOf(b, s.opens.Load(), connections+streams.Free), !r.Slots.olderAdmits.Load()
}

// WakeOlder takes these sleeping backends for awake. It is for a process after Retire, which gets no rows.
func (r *Router) WakeOlder(ids []string, now time.Time) {
	if snap, differs := r.Snapshot().WithAwake(ids); differs {
		r.Update(snap, now)
	}
}

// Waiters counts the clients of all POPs that wait for apps with sleeping backends. It is safe for concurrent use.
type Waiters struct {
	Waits wake.Waits // that have ended at this POP

	estimate *estimate
	own      wake.Waiters
	reported atomic.Int64 // clients in the last report
	waiting  atomic.Int64 // clients in own
	arrivals chan struct{}
}

// Waiters returns the counts of the clients that wait for sleeping backends.
func (r *reporting) Waiters() *Waiters { return r.estimate.waiters }

// Add counts clients of this POP until Remove.
func (w *Waiters) Add(d wake.Demand) {
	w.own.Add(d)
	w.waiting.Add(d.Clients)
	w.estimate.wakeReporter()
	loops.Wake(w.arrivals)
}

// Remove undoes Add.
func (w *Waiters) Remove(d wake.Demand) {
	w.own.Remove(d)
	w.waiting.Add(-d.Clients)
}

// Own returns the demands of this POP.
func (w *Waiters) Own() []wake.Demand { return w.own.Demands() }

// OwnClients returns the number of clients in Own.
func (w *Waiters) OwnClients() int64 { return w.waiting.Load() }

// All returns the demands of all POPs, summed up.
func (w *Waiters) All(now time.Time) []wake.Demand {
	var sum wake.Waiters
	for _, d := range w.Own() {
		sum.Add(d)
	}
	for _, n := range slices.Concat(w.estimate.PeerNotes(demandTopic, now)...) {
		if d, isValid := wake.ParseDemand(n.App, n.Text); isValid {
			sum.Add(d)
		}
	}
	return sum.Demands()
}

// Arrivals receives a value when All may have more clients, or PeerSleepers a new state. It is for one receiver.
func (w *Waiters) Arrivals() <-chan struct{} { return w.arrivals }

// isActive reports whether the next report may differ from the last.
func (w *Waiters) isActive() bool { return w.waiting.Load() > 0 || w.reported.Load() > 0 }

// noteDemands puts this POP's demands into the next report. That is urgent if they have grown or ended.
func (r *reporting) noteDemands() (isUrgent bool) {
	w := r.Waiters()
	if !w.isActive() {
		return false
	}
	demands := w.Own()
	var notes []reports.Note
	for _, d := range demands[:min(len(demands), maxDemandNotes)] {
		notes = append(notes, reports.Note{App: d.App, Text: d.Text()})
	}
	r.SetNotes(demandTopic, notes)
	clients := wake.CountClients(demands)
	return clients > w.reported.Swap(clients) || clients == 0
}

// ReportSleepers replaces the states in this POP's reports, and sends a change at once. lacksRows asks the other POPs
// for all their states.
func (r *reporting) ReportSleepers(states []wake.State, lacksRows bool) {
	var notes, request []reports.Note
	for _, s := range states {
		if len(s.ID) <= reports.MaxNoteApp {
			notes = append(notes, reports.Note{App: s.ID, Text: s.Text()})
		}
	}
	if lacksRows {
		request = []reports.Note{{}}
	}
	if before := r.notes.Get(); slices.Equal(before[stateTopic], notes) && slices.Equal(before[lacksRowsTopic], request) {
		return
	}
	r.SetNotes(stateTopic, notes)
	r.SetNotes(lacksRowsTopic, request)
	r.hasNewStates.Store(true)
	r.estimate.wakeReporter()
}

// PeerSleepers returns what the other POPs report about backends that can sleep.
func (e *estimate) PeerSleepers(now time.Time) (peers wake.Peers) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.expirePeersLocked(now)
	peers.Heard = map[string]bool{}
	for p := range e.peers.Current() {
		peers.Heard[p.Name], peers.LacksRows = true, peers.LacksRows || p.Notes[lacksRowsTopic] != nil
		for _, n := range p.Notes[stateTopic] {
			if s, isValid := wake.ParseState(p.Name, n.App, n.Text); isValid {
				peers.States = append(peers.States, s)
			}
		}
	}
	return peers
}
