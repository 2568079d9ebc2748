// Package outcome counts what became of the clients of each app: served, or why not. A client is a
// connection, or a request if the service speaks HTTP.
//
//	counter := apps.Of("web")
//	counter.Add(outcome.Served, client)
//	served, failed, reason := apps.Counts()["web"].Judge()
//
// Any stranger can cause some failures, such as a broken TLS handshake. These count only for regular
// clients, and only while no client is served. Package node/internal/outcomes turns the counts into warnings.
package outcome

import (
	"encoding/binary"
	"maps"
	"net/netip"
	"sync"
	"sync/atomic"
)

// Outcome is the result of one client connection or HTTP request: served, or the reason why not.
type Outcome uint8

const (
	Served   Outcome = iota // the backend sent data to the client
	NoData                  // the client reached a backend and got no data; not counted as a failure
	Stranger                // the client sent invalid data or was refused, and is not a regular client

	NoBackend // the first failure
	ConnectFailed
	ServiceFull
	Closed
	BadAnswer
	Timeout
	ServerError

	Unanswered // the first failure that a stranger can cause
	Handshake
	Denied
	Limited

	count
)

var texts = [count]struct{ name, cause string }{
	Served:        {name: "served"},
	NoData:        {name: "no_data"},
	Stranger:      {name: "stranger"},
	NoBackend:     {"no_backend", "all backends are down, drained or full"},
	ConnectFailed: {"connect_failed", "the POP cannot connect to a backend"},
	ServiceFull:   {"service_full", "the service has reached its --max-connections"},
	Closed:        {"backend_closed", "the backend accepts connections and closes them without sending data"},
	BadAnswer:     {"bad_answer", "the backend sends no valid HTTP response"},
	Timeout:       {"timeout", "the backend does not answer in time"},
	ServerError:   {"http_error", "the backend answers with a server error (status 5xx)"},
	Unanswered:    {"unanswered", "the backend does not answer the clients' data"},
	Handshake:     {"tls_handshake_failed", "the TLS handshake fails"},
	Denied:        {"denied", "a client rule or deny_clients refuses the clients"},
	Limited:       {"client_limit", "the clients exceed the per-client limits"},
}

// String returns the name in metrics, JSON and reports.
func (o Outcome) String() string { return texts[o].name }

// Cause explains a failure to people. It returns the name itself if only a later version knows it.
func Cause(name string) string {
	for _, t := range texts[NoBackend:] {
		if t.name == name {
			return t.cause
		}
	}
	return name
}

// Counts are numbers of clients, by Outcome.
type Counts [count]uint64

// Plus returns the sum of c and d.
func (c Counts) Plus(d Counts) Counts {
	for o := range c {
		c[o] += d[o]
	}
	return c
}

// Since returns the growth from earlier to c. If the counter was replaced in between, that is all of c.
func (c Counts) Since(earlier Counts) (growth Counts) {
	for o := range c {
		if c[o] < earlier[o] {
			return c
		}
		growth[o] = c[o] - earlier[o]
	}
	return growth
}

// Sum returns the number of clients with the outcomes from first on.
func (c Counts) Sum(first Outcome) (n uint64) {
	for _, clients := range c[first:] {
		n += clients
	}
	return n
}

// ByName returns the counts that are not 0, by the name of their outcome.
func (c Counts) ByName() map[string]uint64 {
	named := map[string]uint64{}
	for o, n := range c {
		if n > 0 {
			named[Outcome(o).String()] = n
		}
	}
	return named
}

// Judge returns the numbers of clients that were served and that failed, and the most frequent failure.
func (c Counts) Judge() (served, failed uint64, reason Outcome) {
	if c[Served] > 0 {
		clear(c[Unanswered:])
	}
	reason = NoBackend
	for o := NoBackend; o < count; o++ {
		if c[o] > c[reason] {
			reason = o
		}
	}
	return c[Served], c.Sum(NoBackend), reason
}

// regularAfter is the number of times that a regular client has been served. It is also a mask of two bits.
const regularAfter = 3

// Counter counts the clients of one app. It is safe for concurrent use.
type Counter struct {
	counts [count]atomic.Uint64
	// clients has the latest served clients by their hash. An entry is the hash, with the number of
	// times that the client was served in its low bits.
	clients [256]atomic.Uint32
}

// Add counts a client. It takes no lock and allocates nothing.
func (c *Counter) Add(o Outcome, client netip.Addr) {
	hash := hashOf(client)
	entry := &c.clients[hash>>24]
	switch known := entry.Load(); {
	case known == hash|regularAfter:
	case o >= Unanswered:
		o = Stranger
	case o == Served && known&^regularAfter == hash:
		entry.Store(known + 1)
	case o == Served:
		entry.Store(hash + 1)
	}
	c.counts[o].Add(1)
}

// hashOf returns a hash whose two low bits are 0.
func hashOf(client netip.Addr) uint32 {
	const golden = 0x9e3779b97f4a7c15 // Fibonacci hashing
	b := client.As16()
	return uint32((binary.BigEndian.Uint64(b[:8])*golden+binary.BigEndian.Uint64(b[8:]))*golden>>32) &^ regularAfter
}

// Apps has a Counter for each app. The zero value is ready, and it is safe for concurrent use.
type Apps struct {
	// Mixed counts the clients of listeners that serve several apps. Its app is "".
	Mixed Counter

	mu    sync.Mutex
	byApp map[string]*Counter
}

// Of returns the counter of an app, and creates it if needed.
func (a *Apps) Of(app string) *Counter {
	if app == "" {
		return &a.Mixed
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.byApp == nil {
		a.byApp = map[string]*Counter{}
	}
	if a.byApp[app] == nil {
		a.byApp[app] = new(Counter)
	}
	return a.byApp[app]
}

// Keep forgets all apps except these.
func (a *Apps) Keep(apps map[string]bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	maps.DeleteFunc(a.byApp, func(app string, _ *Counter) bool { return !apps[app] })
}

// Counts returns the counts of each app.
func (a *Apps) Counts() map[string]Counts {
	a.mu.Lock()
	defer a.mu.Unlock()
	all := map[string]Counts{"": a.Mixed.load()}
	for app, c := range a.byApp {
		all[app] = c.load()
	}
	return all
}

func (c *Counter) load() (counts Counts) {
	for o := range counts {
		counts[o] = c.counts[o].Load()
	}
	return counts
}
