package wake

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// Demand is a number of clients that wait for an app with a sleeping backend. Its JSON passes between processes of
// different versions.
type Demand struct {
	App     string     `json:"app"`
	Region  geo.Region `json:"region,omitempty"`  // the only one that may serve them; "": any
	Backend string     `json:"backend,omitempty"` // the same
	Clients int64      `json:"clients"`
}

// Allows reports whether the backend may serve the clients.
func (d Demand) Allows(b *mesh.Backend) bool {
	allowsRegion := d.Region == "" || d.Region == b.Region
	allowsID := d.Backend == "" || d.Backend == b.ID
	return d.App == b.App && allowsRegion && allowsID
}

// mayWake reports whether the backend sleeps, and should start for the clients. A drained one starts only by name,
// because a deploy checks it before it ends the drain.
func (d Demand) mayWake(b *mesh.Backend) bool {
	isNamed := d.Backend == b.ID && b.Sleeps() && b.IsEnabled()
	return d.Allows(b) && (b.MayWake() || isNamed)
}

// Text returns the demand without its app, for a note in a report.
func (d Demand) Text() string { return fmt.Sprintf("%d %s %s", d.Clients, d.Region, d.Backend) }

// ParseDemand is the reverse of Text. It returns false if the text is invalid.
func ParseDemand(app, text string) (Demand, bool) {
	count, rest, _ := strings.Cut(text, " ")
	region, backend, isComplete := strings.Cut(rest, " ")
	clients, err := strconv.ParseInt(count, 10, 32)
	return Demand{app, geo.Region(region), backend, clients}, isComplete && err == nil && clients > 0
}

// Waiters sums up demands. The zero value has none. It is safe for concurrent use.
type Waiters struct {
	mu      sync.Mutex
	clients map[Demand]int64 // the key has no Clients
}

// Add counts the clients of a demand.
func (w *Waiters) Add(d Demand) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.clients == nil {
		w.clients = map[Demand]int64{}
	}
	n := d.Clients
	d.Clients = 0
	w.clients[d] += n
	if w.clients[d] == 0 {
		delete(w.clients, d)
	}
}

// Remove undoes Add.
func (w *Waiters) Remove(d Demand) {
	d.Clients = -d.Clients
	w.Add(d)
}

// Demands returns the sums, sorted.
func (w *Waiters) Demands() (all []Demand) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for d, clients := range w.clients {
		d.Clients = clients
		all = append(all, d)
	}
	slices.SortFunc(all, func(a, b Demand) int {
		return cmp.Or(cmp.Compare(a.App, b.App), cmp.Compare(a.Region, b.Region), cmp.Compare(a.Backend, b.Backend))
	})
	return all
}

// CountClients returns the sum of the clients.
func CountClients(demands []Demand) (clients int64) {
	for _, d := range demands {
		clients += d.Clients
	}
	return clients
}

// Wait sums up the waits of an app's clients for a start.
type Wait struct {
	Clients uint64
	Time    time.Duration
}

// Waits has a Wait for each app. The zero value has none. It is safe for concurrent use.
type Waits struct {
	mu    sync.Mutex
	byApp map[string]Wait
}

// Add records a wait that has ended. With each new app, it forgets those that the snapshot lacks.
func (w *Waits) Add(app string, took time.Duration, snap *mesh.Snapshot) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.byApp == nil {
		w.byApp = map[string]Wait{}
	}
	sum, isKnown := w.byApp[app]
	if !isKnown {
		maps.DeleteFunc(w.byApp, func(other string, _ Wait) bool { return !snap.Backends.HasApp(other) })
	}
	w.byApp[app] = Wait{sum.Clients + 1, sum.Time + took}
}

// ByApp returns a copy of the sums.
func (w *Waits) ByApp() map[string]Wait {
	w.mu.Lock()
	defer w.mu.Unlock()
	return maps.Clone(w.byApp)
}
