package outcome

import (
	"hash/crc32"
	"net/netip"
	"strings"
	"sync/atomic"
	"time"
)

const (
	// A wait is a failure if it is this many times the usual one, and at least one of these.
	lateFactor = 4
	minWait    = 5 * time.Second // while it lasts
	minLeft    = time.Second     // if the client has given up

	learnInterval = 250 * time.Millisecond // for one kind, so that a busy app rarely writes
	usualDecay    = 16                     // the usual wait loses this fraction with each quicker answer that is learned
)

// Kind tells apart what the clients of an app wait for, such as the paths of a site. The kind 0 is never judged.
type Kind uint32

const (
	Greeting      Kind = iota + 1 // of a backend that speaks first
	FirstAnswer                   // to a client that speaks first
	AfterGreeting                 // the answer to the client's first message
	HomePage                      // GET /, which is expected to be quick even if it was never answered
)

// KindOf returns the kind of an HTTP request. It ignores the values in the query, and the parts of the path
// that have a digit, which are mostly IDs.
func KindOf(method, uri string) Kind {
	if uri == "/" && method == "GET" {
		return HomePage
	}
	const prime = 16777619 // FNV-1a
	hash := uint32(len(method))<<8 | uint32(method[0])
	for rest := uri[:min(len(uri), 256)]; rest != ""; {
		before, end, hasDigit := hash, 0, false
		for ; end < len(rest) && rest[end] != '=' && (end == 0 || rest[end] != '/' && rest[end] != '?'); end++ {
			hash, hasDigit = (hash^uint32(rest[end]))*prime, hasDigit || rest[end]-'0' < 10
		}
		if hasDigit {
			hash = (before ^ '0') * prime
		}
		if rest = rest[end:]; strings.HasPrefix(rest, "=") {
			_, rest, _ = strings.Cut(rest, "&")
		}
	}
	return Kind(hash | 1<<31)
}

// history has what an app has answered. Of two entries with the same place the later one stays. Readers may see
// a mix of both, which misjudges one client.
type history struct {
	kinds     [256]kindHistory
	redirects [32]atomic.Uint64 // the hashes of a URL and of its target
}

type kindHistory struct {
	kind    atomic.Uint32
	usual   atomic.Int64           // the longest recent wait that was no failure
	began   atomic.Int64           // unix ns, of the latest client that was answered
	backend atomic.Pointer[Streak] // that answered it
}

func (h *history) place(k Kind) *kindHistory { return &h.kinds[uint32(k)*0x9e3779b1>>24] }

func (c *Counter) ensureHistory() *history {
	if c.history.Load() == nil {
		c.history.CompareAndSwap(nil, new(history))
	}
	return c.history.Load()
}

// find returns the history of a kind, or nil if the app has not answered it.
func (c *Counter) find(k Kind) *kindHistory {
	if h := c.history.Load(); h != nil && k != 0 && h.place(k).kind.Load() == uint32(k) {
		return h.place(k)
	}
	return nil
}

// HasAnswered reports whether Answered was called for a kind. Only such waits are judged: the others may be
// long polls or idle sessions.
func (c *Counter) HasAnswered(k Kind) bool { return c.find(k) != nil }

// Wait is the wait of a client for a backend.
type Wait struct {
	Kind    Kind
	Client  netip.Addr
	Backend *Streak
	Began   time.Time     // when the client came
	Length  time.Duration // the longest time without a byte
}

// Answered learns from a wait that has ended with an answer.
func (c *Counter) Answered(w Wait) {
	h := c.ensureHistory().place(w.Kind)
	usual, began := time.Duration(h.usual.Load()), w.Began.UnixNano()
	if h.kind.Load() != uint32(w.Kind) {
		h.kind.Store(uint32(w.Kind))
		usual = 0
	} else if w.Length <= max(usual, minLeft/lateFactor) && time.Duration(began-h.began.Load()).Abs() < learnInterval {
		return
	}
	h.usual.Store(int64(max(w.Length, usual-usual/usualDecay)))
	if w.Length < minWait { // the end of a long wait does not show that new clients are answered
		h.began.Store(began)
		h.backend.Store(w.Backend)
	}
}

// Waits counts a client as failed if it has waited much longer than usual, and reports whether it did. Then the
// caller must call EndWait later, and must not count the client again.
func (c *Counter) Waits(w Wait) bool {
	o := c.judge(w, minWait)
	if o != NoData {
		c.AddAt(o, w.Client, w.Backend)
		c.waiting.Add(1)
	}
	return o != NoData
}

// EndWait is called when a client for which Waits returned true has stopped waiting.
func (c *Counter) EndWait() { c.waiting.Add(-1) }

// Left returns the outcome of a client that has given up: Slow, Stuck or NoData. If its backend has answered
// later clients of its kind, it was probably a long poll, and such waits become usual.
func (c *Counter) Left(w Wait) Outcome {
	if h := c.find(w.Kind); h != nil && h.began.Load() > w.Began.UnixNano() && h.backend.Load() == w.Backend {
		h.usual.Store(max(h.usual.Load(), int64(w.Length)))
	}
	return c.judge(w, minLeft)
}

func (c *Counter) judge(w Wait, least time.Duration) Outcome {
	switch h := c.find(w.Kind); {
	case w.Length < least, h == nil && w.Kind != HomePage, h != nil && w.Length < lateFactor*time.Duration(h.usual.Load()):
		return NoData
	case h != nil && h.began.Load() > w.Began.UnixNano():
		return Slow
	}
	return Stuck
}

// Loops records a redirect, and reports whether it leads to its own URL, or back to where the last one came from.
func (c *Counter) Loops(from, to string) bool {
	table, a, b := &c.ensureHistory().redirects, uint64(crc32.ChecksumIEEE([]byte(from))), uint64(crc32.ChecksumIEEE([]byte(to)))
	back := table[b%uint64(len(table))].CompareAndSwap(b<<32|a, 0)
	table[a%uint64(len(table))].Store(a<<32 | b)
	return back || from == to
}
