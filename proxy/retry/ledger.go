// Package retry makes the decisions of the service option retry: when a request is repeated at another backend of its
// app, and which requests avoid a backend. A repeat that serves a request which its first backend has not served is a rescue.
//
//	ledger := ledgers.Of(app)
//	ledger.Assess(attempt, now)            // before it is sent: should it go elsewhere? (avoid.go)
//	ledger.IsLate(attempt, now)            // while it waits (late.go)
//	ledger.BeginLate(attempt, now)         // if it is late: it may only be heavy (heavy.go)
//	ledger.BeginRepeat(client, now)        // if it is late or has failed (budget.go)
//	ledger.Served(attempt, status, now)    // or Failed, Abandoned or Rescued
//	ledgers.Findings(now)                  // for the operator (findings.go)
//
// It ejects no backend: one broken route would overload the others. POPs exchange nothing, because each learns from its
// first repeat. The package has no clock and does no I/O. Package proxy/internal/web sends the requests.
package retry

import (
	"maps"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/outcome"
)

const (
	maxEntries = 2048 // of each map whose keys clients can choose
	ageEvery   = time.Second
)

// Attempt is a request at one backend.
type Attempt struct {
	Request string // id
	Backend string // id
	Began   time.Time

	Kind         outcome.Kind
	Method, Path string
	HasQuery     bool
	IsRead       bool // it may be repeated; all others, also gRPC calls and WebSockets, are writes
}

// hasContent reports whether a status shows that the backend could do the work. A redirect or a 4xx may only mean that
// the backend lacks the session, or that an earlier attempt has used up a token.
func hasContent(status int) bool { return status/100 == 2 || status == 304 }

// Ledger has what one POP knows about the requests of one service. It is safe for concurrent use.
type Ledger struct {
	Counts Counts

	newReads    atomic.Int64 // not yet in budget
	hasTroubles atomic.Bool

	mu          sync.Mutex
	kinds       kinds
	lastSlow    map[string]span        // by backend
	lastWaiting map[string]waitingKind // by backend
	troubles    map[string]*trouble    // by backend
	heavy       map[outcome.Kind]heavyKind
	lateRepeats map[outcome.Kind]int // in flight
	budget      budget
	agedAt      time.Time
}

// Counts are for metrics. The sender of the requests raises them.
type Counts struct {
	Rescued, InVain atomic.Uint64 // repeats
	Moved           atomic.Uint64 // requests that have avoided a backend
}

// lock locks l.mu, and forgets what has become too old.
func (l *Ledger) lock(now time.Time) {
	l.mu.Lock()
	if passed := now.Sub(l.agedAt); passed >= ageEvery {
		l.agedAt = now
		l.budget.decay(passed)
		maps.DeleteFunc(l.troubles, func(_ string, t *trouble) bool { return t.expire(now) })
		l.hasTroubles.Store(len(l.troubles) > 0)
	}
	l.budget.reads += float64(l.newReads.Swap(0))
}

// Served records a response below 400, or a gRPC call that has ended well.
func (l *Ledger) Served(a Attempt, status int, now time.Time) {
	l.lock(now)
	defer l.mu.Unlock()
	l.kinds.learn(a, status, now)
	l.heavy[a.Kind].noteServed(a)
	if now.Sub(a.Began) > minSlow {
		put(l.lastSlow, a.Backend, span{a.Began, now})
	}
	if t := l.troubles[a.Backend]; t != nil {
		t.addSuccess(l.kinds.of(a))
	}
}

// put sets an entry. If the map is full, it drops an arbitrary one first.
func put[K comparable, V any](m map[K]V, key K, value V) {
	if _, exists := m[key]; !exists && len(m) >= maxEntries {
		for other := range m {
			delete(m, other)
			break
		}
	}
	m[key] = value
}

// Ledgers has a ledger for each service with the option. The zero value is ready. It is safe for concurrent use.
type Ledgers struct {
	mu    sync.Mutex
	byApp map[string]*Ledger
}

// Of returns the ledger of a service, which outlives the changes of that service.
func (ls *Ledgers) Of(app string) *Ledger {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.byApp == nil {
		ls.byApp = map[string]*Ledger{}
	}
	if ls.byApp[app] == nil {
		ls.byApp[app] = &Ledger{kinds: kinds{}, lastSlow: map[string]span{}, lastWaiting: map[string]waitingKind{},
			heavy: map[outcome.Kind]heavyKind{}, lateRepeats: map[outcome.Kind]int{},
			troubles: map[string]*trouble{}, budget: budget{wastedAt: map[netip.Addr]time.Time{}}}
	}
	return ls.byApp[app]
}

// All returns the ledgers by app.
func (ls *Ledgers) All() map[string]*Ledger {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return maps.Clone(ls.byApp)
}

// Keep forgets the ledgers of all apps except these.
func (ls *Ledgers) Keep(apps map[string]bool) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	maps.DeleteFunc(ls.byApp, func(app string, _ *Ledger) bool { return !apps[app] })
}
