package outcome

import (
	"encoding/binary"
	"maps"
	"math/bits"
	"net/netip"
	"sync"
	"sync/atomic"
)

const (
	regularAfter = 3 // times that a regular client has been served; also a mask of two bits
	minStrangers = 3 // that must fail to count as much as one known client
	manyRefused  = 8 // regular clients that no ban of single ones explains

	// KnownWitness is the value of Sample.Witnesses if a known client has failed.
	KnownWitness = ^uint64(0)
)

// Counter counts the clients of one app. It is safe for concurrent use. Its own methods take no lock.
type Counter struct {
	Site Site // what the visitors have got, also from routes and their targets

	counts [count]atomic.Uint64
	// clients has the latest served clients by their hash. An entry is the hash, with the number of
	// times that the client was served in its low bits.
	clients [256]atomic.Uint32

	// Sets of clients, with one of 64 bits for each.
	regulars  atomic.Uint64
	refused   atomic.Uint64 // regulars that were denied or limited since a client was last served
	witnesses atomic.Uint64 // since the last Apps.Take

	waiting atomic.Int64
	blames  atomic.Bool
	history atomic.Pointer[history] // nil until the first answer

	callStatus atomic.Value // a string
}

// SetCallStatus records the name of the gRPC status of the latest ServerError, or "" if that was a status 5xx.
func (c *Counter) SetCallStatus(name string) { c.callStatus.Store(name) }

// CallStatus returns the last value of SetCallStatus.
func (c *Counter) CallStatus() string {
	name, _ := c.callStatus.Load().(string)
	return name
}

// Add counts a client.
func (c *Counter) Add(o Outcome, client netip.Addr) { c.AddAt(o, Wait{Client: client}) }

// AddAt counts the client of a wait. It also adds it to the streak of w.Backend, unless that is nil.
func (c *Counter) AddAt(o Outcome, w Wait) {
	switch hash := hashOf(w.Client); {
	case o == Served, o == Cached:
		if c.remember(hash); w.Backend != nil {
			w.Backend.Served()
		}
	case o.needsRegular() && c.timesServed(hash) < regularAfter:
		o = Stranger
	case o.isRefusal():
		n := bits.OnesCount64(c.refused.Or(bitOf(hash)) | bitOf(hash))
		if n >= manyRefused || 2*n > bits.OnesCount64(c.regulars.Load()) { // otherwise it is a ban
			c.witnesses.Store(KnownWitness)
		}
	case o.needsWitnesses() && c.counts[Served].Load() == 0 && c.expects(w.Kind): // no client has had the chance to become known
		c.witnesses.Store(KnownWitness)
	case o.needsWitnesses():
		c.witnesses.Or(c.witnessOf(w))
	}
	c.counts[o].Add(1)
	if o.blamesBackend() && w.Backend != nil {
		c.blame(o, w)
	}
}

// AddBreak records that w.Backend has ended a client's connection without an answer. It does not count the
// client, which another backend may serve.
func (c *Counter) AddBreak(w Wait) { c.blame(Closed, w) }

func (c *Counter) blame(o Outcome, w Wait) {
	if o.hasAnswer() {
		w.Backend.endBreaks()
	}
	w.Backend.add(o, c.witnessOf(w))
	c.blames.Store(true)
}

// AddRefusal counts a client as served that the app has refused, as with status 404. Scanners get many such
// answers, so the client stays a stranger unless it is regular. For the backend it is an answer, but no success.
func (c *Counter) AddRefusal(w Wait) {
	if hash := hashOf(w.Client); c.timesServed(hash)%regularAfter != 0 {
		c.clients[hash>>24].Store(0)
	}
	if c.counts[Served].Add(1); w.Backend != nil {
		w.Backend.endBreaks()
	}
}

// witnessOf is witness for the client of a wait. A client that asks for a path that was never served is a stranger,
// because a scanner also fetches pages that exist.
func (c *Counter) witnessOf(w Wait) uint64 {
	if !c.expects(w.Kind) {
		return bitOf(hashOf(w.Client))
	}
	return c.witness(hashOf(w.Client))
}

func (c *Counter) timesServed(hash uint32) uint32 {
	if entry := c.clients[hash>>24].Load(); entry&^regularAfter == hash {
		return entry & regularAfter
	}
	return 0
}

func (c *Counter) remember(hash uint32) {
	if n := c.timesServed(hash); n < regularAfter {
		if c.clients[hash>>24].Store(hash + n + 1); n+1 == regularAfter {
			c.regulars.Or(bitOf(hash))
		}
	}
	if c.refused.Load() != 0 {
		c.refused.Store(0)
	}
}

// witness returns KnownWitness for a regular client, and otherwise the client's bit. If the app has no regular
// client, one answer makes a client known.
func (c *Counter) witness(hash uint32) uint64 {
	if n := c.timesServed(hash); n == regularAfter || n > 0 && c.regulars.Load() == 0 {
		return KnownWitness
	}
	return bitOf(hash)
}

func bitOf(hash uint32) uint64 { return 1 << (hash >> 26) }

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
	names map[string]*hostName
}

// Of returns the counter of an app, and creates it if needed.
func (a *Apps) Of(app string) *Counter {
	if app == "" {
		return &a.Mixed
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.ofLocked(app)
}

func (a *Apps) ofLocked(app string) *Counter {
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

// Take returns the state of each app. Its Witnesses and Blames are those since the last call.
func (a *Apps) Take() map[string]Sample {
	a.mu.Lock()
	defer a.mu.Unlock()
	all := make(map[string]Sample, len(a.byApp)+1)
	all[""] = a.Mixed.take()
	for app, c := range a.byApp {
		all[app] = c.take()
	}
	return all
}

func (c *Counter) take() Sample {
	return Sample{Counts: c.load(), Witnesses: c.witnesses.Swap(0), Waiting: c.waiting.Load(), Blames: c.blames.Swap(false)}
}

func (c *Counter) load() (counts Counts) {
	for o := range counts {
		counts[o] = c.counts[o].Load()
	}
	return counts
}
