package marks

import (
	"cmp"
	"math"
	"sync/atomic"
	"time"
)

// Thresholds for early ends.
const (
	EarlyInRow     = 4    // early ends in a row before a backend is compared with the others
	maxCoincidence = 1e-6 // probability below which such a row is no coincidence
	earlyHistory   = 64   // number of latest connections whose outcomes count
	leftInRow      = 1    // early ends by clients, after which the relay checks which side ends the connection
	trustPeriod    = 10 * time.Second
)

// brokenTrialEvery is the number of picks of which a broken backend gets one, to show whether it works again.
const brokenTrialEvery = 50

// outcomes counts how a backend's connections ended. Each is young until it ends or reaches the age route.EarlyEnd.
type outcomes struct {
	known        atomic.Int64 // connections that are not young any more
	rowFrom      atomic.Int64 // unix ns when the first connection of the row began
	rowConnects  atomic.Int64 // connects before that
	earlyEnds    atomic.Int32 // of the latest known ones, those that the backend ended early
	lasting      atomic.Int32 // of the latest known ones, those that have lasted
	inRow        atomic.Int32 // early ends in a row
	trialEvery   atomic.Int32 // with EndsEarly, the backend gets one of this many picks
	skippedPicks atomic.Int32 // picks that TakeTrialTurn has counted

	leftFrom     atomic.Int64 // value of known at the last outcome other than an early end by a client
	trustedUntil atomic.Int64 // unix ns, see Record.Trust
	watched      atomic.Bool  // the relay is checking which side ends a connection
}

func (o *outcomes) add(to *atomic.Int32) {
	o.known.Add(1)
	to.Add(1)
	if o.earlyEnds.Load()+o.lasting.Load() > earlyHistory {
		o.earlyEnds.Store(o.earlyEnds.Load() / 2)
		o.lasting.Store(o.lasting.Load() / 2)
	}
}

// Lasts records that a connection has reached the age route.EarlyEnd. It reports whether that ends the row of early ends.
func (r *Record) Lasts(begun time.Time) bool {
	o := &r.change().outcomes
	o.add(&o.lasting)
	if begun.UnixNano() < o.rowFrom.Load() {
		return false // older than the early ends in a row, so it does not disprove them
	}
	o.inRow.Store(0)
	o.leftFrom.Store(o.known.Load())
	return true
}

// ClientLeft records that a client has ended a young connection.
func (r *Record) ClientLeft() { r.change().outcomes.known.Add(1) }

// EndedEarly records that the backend has ended a young connection, and returns how many it has ended in a row.
func (r *Record) EndedEarly(begun time.Time) int32 {
	o := &r.change().outcomes
	o.add(&o.earlyEnds)
	o.leftFrom.Store(o.known.Load())
	inRow := o.inRow.Add(1)
	if inRow == 1 {
		o.rowFrom.Store(begun.UnixNano())
		o.rowConnects.Store(int64(r.read().connects.Load()) - 1)
	}
	if inRow == math.MaxInt32 {
		o.inRow.Store(earlyHistory)
	}
	return inRow
}

// Outcomes returns the number of connections that are not young any more.
func (r *Record) Outcomes() int64 { return r.read().outcomes.known.Load() }

// SetTrialEvery gives the backend one of so many picks while it has the mark EndsEarly. Call it before setting
// that mark, and never with 0, because TakeTrialTurn divides by picks.
func (r *Record) SetTrialEvery(picks int32) { r.change().outcomes.trialEvery.Store(picks) }

// MayRefuse reports whether one connection should be watched, to see which side ends it. It then returns
// false until Trust or Refused is called.
func (r *Record) MayRefuse(now time.Time) bool {
	o := &r.change().outcomes
	suspect := o.inRow.Load() > 0 || o.known.Load()-o.leftFrom.Load() >= leftInRow
	return suspect && now.UnixNano() >= o.trustedUntil.Load() && o.watched.CompareAndSwap(false, true)
}

// Trust records that the client has ended the watched connection. None is watched for trustPeriod.
func (r *Record) Trust(now time.Time) {
	o := &r.change().outcomes
	o.leftFrom.Store(o.known.Load())
	o.trustedUntil.Store(now.Add(trustPeriod).UnixNano())
	o.watched.Store(false)
}

// Refused ends the watch of one connection, so that the next can be watched.
func (r *Record) Refused() { r.change().outcomes.watched.Store(false) }

// EndsUnusuallyEarly reports whether so many connections in a row ended early that it is no coincidence,
// compared with the connections of the other backends.
func (r *Record) EndsUnusuallyEarly(others []*Record) bool {
	early, lasting, young := int32(0), int32(0), int64(0)
	for _, o := range others {
		if o != r && !o.IsMarked(HangingUp) {
			h := o.read()
			early += h.outcomes.earlyEnds.Load()
			lasting += h.outcomes.lasting.Load()
			young += int64(h.connects.Load()) - h.outcomes.known.Load()
		}
	}
	own := r.read()
	inRow := float64(own.outcomes.inRow.Load())
	opened := max(inRow, float64(int64(own.connects.Load())-own.outcomes.rowConnects.Load()))
	if inRow < EarlyInRow || int64(early+lasting)+young <= 0 {
		return false
	}
	usual := max(0.01, float64(early)/float64(max(1, early+lasting)))
	return inRow/opened > max(0.5, usual) && coincidenceBound(inRow/opened, opened, usual) < maxCoincidence
}

// CompareEarlyEnds compares the early ends in a row of r and t, up to EarlyInRow. Of two idle
// backends, a pick prefers the one with fewer.
func (r *Record) CompareEarlyEnds(t *Record) int {
	return cmp.Compare(min(r.read().outcomes.inRow.Load(), EarlyInRow), min(t.read().outcomes.inRow.Load(), EarlyInRow))
}

// coincidenceBound returns an upper bound of the probability that at least this share of n connections
// ends early if the usual share does (Chernoff's bound).
func coincidenceBound(share, n, usual float64) float64 {
	exponent := share * math.Log(share/usual)
	if share < 1 {
		exponent += (1 - share) * math.Log((1-share)/(1-usual))
	}
	return math.Exp(-n * exponent)
}

// TakeTrialTurn counts a pick that would skip the backend, and reports whether a trial is due.
func (r *Record) TakeTrialTurn() bool {
	switch {
	case r.IsMarked(Broken):
		return r.change().outcomes.skippedPicks.Add(1)%brokenTrialEvery == 0
	case r.IsMarked(EndsEarly):
		o := &r.change().outcomes
		return o.skippedPicks.Add(1)%o.trialEvery.Load() == 0
	}
	return false
}
