package leases

import (
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
)

const (
	// Interval is the time between two calls of Renew while there are clients.
	Interval = 25 * time.Millisecond
	// renewEvery is the time between two rounds, in which a POP repeats all its asks.
	renewEvery = 2 * time.Second
	// maxLate is the delay of Renew from which the process counts as stalled.
	maxLate = time.Second

	maxLedgers = 1 << 17
)

// Router gives an Exchange the rows of backends and the reports of other POPs. Its methods must not call the Exchange.
type Router interface {
	// Backend returns a backend that has a hard limit and takes clients.
	Backend(id string) (_ Backend, exists bool)
	// Beside returns the sum of Ledger.Uncounted for a backend's connections at all POPs, this one included.
	Beside(id string, l *Ledger) int64
	// IsLost reports whether the reports of a POP have expired.
	IsLost(pop string) bool
}

// Backend is a backend with a hard limit.
type Backend struct {
	Region   string
	Limit    int64
	IsLeased bool // this POP gets its slots from a lender
	Slots    Slots
}

// Slots are this POP's slots at one backend.
type Slots interface {
	Lease() *Lease
	Usage() Usage
}

// Usage counts this POP's connections with one backend.
type Usage struct {
	Open   int64
	Opened int64 // ever
}

// View is the input of Renew.
type View struct {
	Self        Candidate
	Incarnation uint64      // of this process; later ones have greater numbers
	Peers       []Candidate // a changed list must be another slice
	Regions     []string    // that need a lender
	Likely      []string    // leased backends at which this POP wants a reserve even without clients
	InUse       []string    // leased backends that have connections, or are wanted
}

// Outgoing is a message with its receiver.
type Outgoing struct {
	To string
	Message
}

// Exchange holds the leases of one POP, and the ledgers of the backends that it is asked for. It is safe for concurrent use.
type Exchange struct {
	router Router
	due    chan struct{}
	isIdle atomic.Bool // the next call of Renew is that of a round

	mu        sync.Mutex
	lenders   lenders
	borrowed  map[string]*borrowing // by backend
	ledgers   map[string]*Ledger    // by backend
	outbox    outbox
	hasRisen  bool // a ceiling, since the last call of TakeRise
	lastTerm  int64
	nextRound time.Time
	nextCall  time.Time // of Renew
}

// NewExchange returns an exchange without leases.
func NewExchange(router Router) *Exchange {
	return &Exchange{
		router: router, due: make(chan struct{}, 1), borrowed: map[string]*borrowing{}, ledgers: map[string]*Ledger{},
		lenders: lenders{isLost: router.IsLost, byRegion: map[string]string{}, ownSince: map[string]time.Time{}, unanswered: map[string]*question{}},
	}
}

// Due returns a channel that has a value if Renew should be called early. It is for one receiver.
func (x *Exchange) Due() <-chan struct{} { return x.due }

// Wake asks for an early call of Renew. It never blocks.
func (x *Exchange) Wake() { loops.Wake(x.due) }

// WakeIfIdle is Wake, unless the next call is at most an Interval away.
func (x *Exchange) WakeIfIdle() {
	if x.isIdle.Load() {
		x.Wake()
	}
}

// Lender returns the POP that lends the slots of a region to this one, or "" if that is not known yet.
func (x *Exchange) Lender(region string) string {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.lenders.byRegion[region]
}

// TakeRise reports whether a ceiling has risen since the last call.
func (x *Exchange) TakeRise() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	hasRisen := x.hasRisen
	x.hasRisen = false
	return hasRisen
}

// Receive applies the message of another POP. Its answer comes from the next call of Renew.
func (x *Exchange) Receive(from string, m Message, now time.Time) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.receiveLocked(from, m, now)
}

func (x *Exchange) receiveLocked(from string, m Message, now time.Time) {
	x.lenders.noteAnswer(from)
	for id, a := range m.Asks {
		if x.ledgers[id] == nil && len(x.ledgers) < maxLedgers {
			x.ledgers[id] = new(Ledger)
		}
		if ledger := x.ledgers[id]; ledger != nil {
			ledger.Record(from, m.Order, a, now)
		}
	}
	for id, g := range m.Grants {
		if b := x.borrowed[id]; b != nil && b.lender == from {
			before := b.lease.Ceiling()
			b.apply(g, now)
			x.hasRisen = x.hasRisen || b.lease.Ceiling() > before
		}
	}
	if m.WantsAnswer {
		x.outbox.answer(from)
	}
	x.Wake()
}

// Renew returns the messages that are due, and the time of the next call. That is zero if only Due can bring work.
func (x *Exchange) Renew(v View, now time.Time) (_ []Outgoing, next time.Time) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if !x.nextCall.IsZero() && now.Sub(x.nextCall) > maxLate {
		x.resumeLocked(now)
	}
	isRound := !now.Before(x.nextRound) || !mesh.SameSlice(v.Peers, x.lenders.peers) || x.nextCall.IsZero()
	x.lenders.self, x.lenders.peers = v.Self, v.Peers
	x.lenders.isStale = x.lenders.isStale || isRound
	x.lenders.update(now)
	if isRound {
		x.beginRoundLocked(v, now)
	}
	x.wantLocked(v.InUse, now)
	hasClients := x.borrowLocked(isRound, now) || len(v.InUse) > 0
	hasWaiting := x.lendLocked(isRound, now)

	isBusy := hasClients || hasWaiting
	messages := x.sendLocked(v, now)
	switch {
	case isBusy || len(x.lenders.unanswered) > 0:
		x.nextCall = now.Add(Interval)
	case len(v.Regions)+len(x.borrowed)+len(x.ledgers) > 0:
		x.nextCall = x.nextRound
	default:
		x.nextCall = time.Time{}
	}
	x.isIdle.Store(!isBusy)
	return messages, x.nextCall
}

// resumeLocked follows a stall of this process. The next lender has taken the risk that is allowed, so this one takes none.
func (x *Exchange) resumeLocked(now time.Time) {
	x.lenders.resume(now)
	for _, l := range x.ledgers {
		l.lentUnsure = unsureSlots(l.latest.Limit)
	}
}

// beginRoundLocked removes what has expired, and asks each lender for a sign of life. So a POP without clients also
// notices a dead lender, and has an open stream to each one.
func (x *Exchange) beginRoundLocked(v View, now time.Time) {
	x.nextRound = now.Add(renewEvery)
	maps.DeleteFunc(x.ledgers, func(_ string, l *Ledger) bool { return !l.Expire(now) })
	regions := map[string]bool{}
	for _, region := range v.Regions {
		regions[region] = true
	}
	for _, l := range x.ledgers {
		regions[l.latest.Region] = true
	}
	x.lenders.keepOnly(regions)
	for region := range regions {
		x.outbox.question(x.lenders.of(region, now))
	}
	x.wantLocked(v.Likely, now)
}

// wantLocked begins or prolongs the leases at some backends.
func (x *Exchange) wantLocked(ids []string, now time.Time) {
	for _, id := range ids {
		backend, exists := x.router.Backend(id)
		if !exists {
			continue
		}
		lease := backend.Slots.Lease()
		if b := x.borrowed[id]; b == nil || b.lease != lease { // a backend that has returned has other slots
			x.borrowed[id] = &borrowing{slots: backend.Slots, lease: lease}
		}
		x.borrowed[id].usedAt = now
	}
}

// borrowLocked tells the lenders what they have to know, and reports whether any lease has clients.
func (x *Exchange) borrowLocked(isRound bool, now time.Time) (hasClients bool) {
	for id, b := range x.borrowed {
		backend, exists := x.router.Backend(id)
		if !exists || !backend.IsLeased || backend.Slots.Lease() != b.lease {
			if last := b.end(); b.lender != "" {
				x.outbox.ask(b.lender, id, last) // if it is lost, the lender ignores this POP's reports for leaseTime
			}
			delete(x.borrowed, id)
			continue
		}
		if lender := x.lenders.of(backend.Region, now); lender != b.lender {
			x.lastTerm = max(x.lastTerm+1, now.UnixMicro())
			b.lender, b.grant = lender, Grant{Term: x.lastTerm}
		}
		a := b.nextAsk(backend, now)
		if isRound || b.isNews(a) || x.lenders.isOverdue(b.lender, now) {
			b.asked = a
			x.outbox.ask(b.lender, id, a)
		}
		if !a.WantsReserve && a.Held == 0 {
			delete(x.borrowed, id)
		}
		hasClients = hasClients || a.Peak > 0
	}
	for pop := range x.lenders.unanswered {
		if x.lenders.isOverdue(pop, now) {
			x.outbox.question(pop)
		}
	}
	return hasClients
}

// lendLocked divides the limits for which that is due, and reports whether any POP waits for slots.
func (x *Exchange) lendLocked(isRound bool, now time.Time) (hasWaiting bool) {
	for id, l := range x.ledgers {
		if isRound || l.isDue || l.hasWaiting {
			supply := Supply{Limit: l.latest.Limit, Beside: x.router.Beside(id, l), IsSure: x.lenders.isSure(l.latest.Region, now)}
			if backend, exists := x.router.Backend(id); exists {
				supply.Limit = min(backend.Limit, maxSlots)
			}
			for pop, g := range l.Divide(supply, now) {
				x.outbox.grant(pop, id, g)
			}
		}
		hasWaiting = hasWaiting || l.hasWaiting
	}
	return hasWaiting
}

// sendLocked empties the outbox. It delivers the messages of this POP to itself, and returns the others.
func (x *Exchange) sendLocked(v View, now time.Time) (toPeers []Outgoing) {
	for _, m := range x.outbox.take(v.Incarnation) {
		switch {
		case m.To == v.Self.Name:
			m.WantsAnswer = false
			x.receiveLocked(m.To, m.Message, now)
			continue
		case m.WantsAnswer:
			x.lenders.noteQuestion(m.To, now)
		}
		toPeers = append(toPeers, m)
	}
	return toPeers
}
