package affinity

import "time"

// Key is the key of a session at one service. Its JSON passes between processes of different versions.
type Key struct {
	Service string `json:"service"`
	Hash    uint64 `json:"hash"`
}

// Binding is the register of one key.
type Binding struct {
	Backend string
	// Rank decides between two bindings. A first one has the negative of its time in unix ms, so the earliest wins: its
	// backend has the session. Table.Propose can delay that time. A move has its time, so it beats first bindings and earlier moves.
	Rank int64
	// LastUse is in unix ns, and is rounded up, so that most uses need no message.
	LastUse int64
	// IsAssigned is set if a backend has made up the key. No hash leads back to that backend.
	IsAssigned bool
	// IsDelayed is set if a POP has dated a first binding ahead on purpose, and not by a wrong clock.
	IsDelayed bool
}

// Merge returns the binding that holds if a POP knows of both. It is commutative, associative and idempotent, so POPs
// agree whatever the order of their messages.
func Merge(a, b Binding) Binding {
	if b.Rank > a.Rank || b.Rank == a.Rank && b.Backend < a.Backend {
		a.Backend, a.Rank = b.Backend, b.Rank
	}
	a.LastUse, a.IsAssigned = max(a.LastUse, b.LastUse), a.IsAssigned || b.IsAssigned
	a.IsDelayed = a.IsDelayed || b.IsDelayed
	return a
}

// maxDelay limits the delay of Table.Propose. A date that is twice as far ahead comes from a wrong clock.
const maxDelay = time.Second

// Provisional returns for how long a first binding can still lose to one that another POP makes now, or 0. See Table.Propose.
func (b Binding) Provisional(now time.Time) time.Duration {
	ahead := -b.Rank - now.UnixMilli()
	if !b.IsDelayed || ahead <= 0 || ahead > 2*maxDelay.Milliseconds() {
		return 0
	}
	return time.Duration(ahead) * time.Millisecond
}

// Time returns when the key got its backend, in unix ms.
func (b Binding) Time() int64 { return max(b.Rank, -b.Rank) }

// movedTo returns a binding that beats this one, even if that has come from a clock that is ahead.
func (b Binding) movedTo(backend string, now time.Time) Binding {
	b.Backend, b.Rank = backend, max(now.UnixMilli(), b.Rank+1)
	return b
}

func (b Binding) hasExpired(ttl time.Duration, now time.Time) bool {
	return now.UnixNano()-b.LastUse >= int64(ttl) || ttl <= 0
}

// Entry is a binding as it travels between POPs and processes.
type Entry struct {
	Key
	Binding
}
