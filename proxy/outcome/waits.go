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

	longPoll = 15 * time.Second // a kind with such a usual wait may wait on purpose

	learnInterval = 250 * time.Millisecond // for one kind, so that a busy app rarely writes
	learnPeriod   = 30 * time.Minute       // the usual wait is the longest of the last two periods with an answer
	maxKindAge    = 48                     // periods without an answer, after which a kind is no longer judged
)

// Kind tells apart what the clients of an app wait for, such as the paths of a site. The kind 0 is never judged.
type Kind uint32

const (
	Greeting      Kind = iota + 1 // of a backend that speaks first
	FirstAnswer                   // to a client that speaks first
	AfterGreeting                 // the answer to the client's first message
	HomePage                      // GET /, which is expected to be quick even if it was never answered
)

// mayPoll reports whether clients of this kind can be long polls.
func (k Kind) mayPoll() bool { return k == FirstAnswer || k.isPath() }

// isPath reports whether k is an HTTP request other than HomePage.
func (k Kind) isPath() bool { return k&pathBit != 0 }

const pathBit = 1 << 31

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
	return Kind(hash | pathBit)
}

// history has what an app has answered. Of two entries with the same place the later one stays. Readers may see
// a mix of both, which misjudges one client.
type history struct {
	kinds     [256]kindHistory
	redirects [32]atomic.Uint64 // the hashes of a URL and of its target
	dialogues dialogues
}

type kindHistory struct {
	kind    atomic.Uint32
	period  atomic.Int64           // of the latest answer, see periodOf
	longest atomic.Int64           // wait in that period
	earlier atomic.Int64           // longest of the period with an answer before it
	began   atomic.Int64           // unix ns, of the latest client that was answered
	backend atomic.Pointer[Streak] // that answered it
}

func periodOf(t time.Time) int64 { return t.Unix() / int64(learnPeriod/time.Second) }

func (h *kindHistory) usual() time.Duration {
	return time.Duration(max(h.longest.Load(), h.earlier.Load()))
}

// learn makes the length of a wait usual. An overdue wait was a hang or the first long poll of its kind, so it
// raises the limit only a little above its own length.
func (h *kindHistory) learn(w Wait) {
	if period := periodOf(w.Began.Add(w.Length)); period > h.period.Load() && h.period.Swap(period) != period {
		h.earlier.Store(h.longest.Swap(0))
	}
	if w.Overdue && !w.Kind.mayPoll() {
		return
	}
	if w.Overdue {
		w.Length /= lateFactor - 1
	}
	if int64(w.Length) > h.longest.Load() && w.Length > minLeft/lateFactor { // a shorter one changes no verdict
		h.longest.Store(int64(w.Length))
	}
}

func (h *history) score(k Kind) *kindHistory { return &h.kinds[uint32(k)*0x9e3779b1>>24] }

func (c *Counter) ensureHistory() *history {
	if c.history.Load() == nil {
		c.history.CompareAndSwap(nil, new(history))
	}
	return c.history.Load()
}

// find returns the history of a kind, or nil if the app has not answered it.
func (c *Counter) find(k Kind) *kindHistory {
	if h := c.history.Load(); h != nil && k != 0 && h.score(k).kind.Load() == uint32(k) {
		return h.score(k)
	}
	return nil
}

// HasAnswered reports whether Answered was called for a kind.
func (c *Counter) HasAnswered(k Kind) bool { return c.find(k) != nil }

// IsSlow reports whether an answer of a kind has lately taken over a second.
func (c *Counter) IsSlow(k Kind) bool {
	h := c.find(k)
	return h != nil && h.usual() > time.Second
}

// expects reports whether the app should be able to serve a kind.
func (c *Counter) expects(k Kind) bool { return !k.isPath() || c.HasAnswered(k) }

// Judges reports whether a wait can be a failure. If the app has not answered its kind lately, it may be a long
// poll or an idle session.
func (c *Counter) Judges(w Wait) bool {
	h := c.find(w.Kind)
	if h == nil || periodOf(w.Began)-h.period.Load() > maxKindAge {
		return w.Kind == HomePage
	}
	if w.Kind == Greeting { // a backend that waits for its clients also speaks first when it refuses one
		first := c.find(FirstAnswer)
		return first == nil || first.began.Load() < h.began.Load()
	}
	return true
}

// Wait is the wait of a client for a backend.
type Wait struct {
	Kind    Kind
	Client  netip.Addr
	Backend *Streak
	Began   time.Time     // when the client came
	Length  time.Duration // the longest time without a byte
	Overdue bool          // Waits has counted it
}

// Answered learns from a wait that has ended with an answer.
func (c *Counter) Answered(w Wait) {
	h := c.ensureHistory().score(w.Kind)
	if h.kind.Load() != uint32(w.Kind) {
		h.kind.Store(uint32(w.Kind))
		h.longest.Store(0)
		h.earlier.Store(0)
		h.began.Store(0)
	}
	h.learn(w)
	// The end of a long wait does not show that new clients are answered.
	if began := w.Began.UnixNano(); w.Length < minWait && time.Duration(began-h.began.Load()).Abs() >= learnInterval {
		h.began.Store(began)
		h.backend.Store(w.Backend)
	}
}

// Waits counts a client as failed if it has waited much longer than usual, and reports whether it did. Then the
// caller must call EndWait later, and must not count the client again.
func (c *Counter) Waits(w Wait) bool {
	o := c.judge(w, minWait)
	if o != NoData {
		c.AddAt(o, w)
		c.waiting.Add(1)
	}
	return o != NoData
}

// IsLate reports whether a client has waited much longer than usual, and at least a second.
func (c *Counter) IsLate(w Wait) bool { return c.judge(w, minLeft) != NoData }

// EndWait is called when a client for which Waits returned true has stopped waiting.
func (c *Counter) EndWait() { c.waiting.Add(-1) }

// Left returns the outcome of a client that has given up: Slow, Stuck or NoData. If its backend has answered
// later clients of its kind, it was probably a long poll, and such waits become usual.
func (c *Counter) Left(w Wait) Outcome {
	if h := c.find(w.Kind); h != nil && h.began.Load() > w.Began.UnixNano() && h.backend.Load() == w.Backend {
		h.learn(w)
	}
	return c.judge(w, minLeft)
}

// LostPatience reports whether a client that has left had waited long, for a kind that is no long poll. Unlike Left,
// it also holds if the app has become slow step by step.
func (c *Counter) LostPatience(w Wait) bool {
	h := c.find(w.Kind)
	isLongPoll := h != nil && w.Kind.mayPoll() && h.usual() >= longPoll
	return w.Length >= minLeft && c.Judges(w) && !isLongPoll
}

func (c *Counter) judge(w Wait, least time.Duration) Outcome {
	switch h := c.find(w.Kind); {
	case w.Length < least, !c.Judges(w), h != nil && w.Length < lateFactor*h.usual():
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
