package feed

import "slices"

// Type is the type of an event.
type Type string

const (
	Change Type = "change" // a key has a new state
	Delete Type = "delete" // a key was deleted, or does not match the filter any more
	Reset  Type = "reset"  // discard all states; the current ones follow
	Ready  Type = "ready"  // all states have been sent that existed when the reader started
	Lag    Type = "lag"    // the reader missed states that were overwritten
)

// Event is an event for a reader. A reader that is opened with its ID continues after it.
type Event struct {
	ID     ID
	Type   Type
	Key           // for Change and Delete
	State  []byte // for Change; must not be modified
	Missed uint64 // for Lag: the number of states that were missed
	Reason string // for Reset
}

// Filter selects events. The zero value selects all.
type Filter struct {
	Kinds []Kind // empty: all
	App   string // only keys that belong to this app; "": all
}

// Reader is the position of a reader in a log.
type Reader struct {
	filter        Filter
	position      uint64 // the reader has passed all changes up to this arrival number
	skipDeletesTo uint64 // deletes up to this arrival number are not sent, because the reader started without states
	readyAfter    uint64 // Ready is sent after this arrival number
	ready         bool
	resetReason   string // reason for a Reset that has not been sent yet; "": none
	missed        uint64 // overwritten states since the last Lag
}

// Reasons for a Reset.
const (
	reasonNoID       = "the client gave no event id to continue from"
	reasonOtherNode  = "the event id is from another POP"
	reasonOtherEpoch = "the event id is from another run of this POP, before a restart"
	reasonUnknownID  = "this POP has sent no event with this id"
	reasonTooOld     = "the event id is too old: this POP no longer knows which rows were deleted since"
	reasonTooSlow    = "the client read the events too slowly: this POP no longer knows which rows were deleted since"
)

// Open returns a reader that continues after the event with the ID from. If from is nil or the log
// cannot continue there, the reader starts with a Reset and all current states. Call Close when the
// reader is not needed any more.
func (l *Log) Open(from *ID, f Filter) *Reader {
	r := &Reader{filter: f}
	l.readers[r] = true
	switch {
	case from == nil:
		l.restart(r, reasonNoID)
	case from.Node != l.node:
		l.restart(r, reasonOtherNode)
	case from.Epoch != l.epoch:
		l.restart(r, reasonOtherEpoch)
	case from.Arrival > l.lastArrival:
		l.restart(r, reasonUnknownID)
	case from.Arrival < l.horizon:
		l.restart(r, reasonTooOld)
	default:
		r.position, r.readyAfter = from.Arrival, l.lastArrival
	}
	return r
}

// OpenNow returns a reader that gets only changes from now on.
func (l *Log) OpenNow(f Filter) *Reader {
	return l.Open(&ID{l.node, l.epoch, l.lastArrival}, f)
}

// Close removes the reader from the log.
func (l *Log) Close(r *Reader) { delete(l.readers, r) }

// Readers returns the number of open readers.
func (l *Log) Readers() int { return len(l.readers) }

// restart makes the reader start again with a Reset.
func (l *Log) restart(r *Reader, reason string) {
	*r = Reader{filter: r.filter, skipDeletesTo: l.lastArrival, readyAfter: l.lastArrival, resetReason: reason}
}

// At returns the ID of the reader's position.
func (l *Log) At(r *Reader) ID { return ID{l.node, l.epoch, r.position} }

// Next returns the next events for the reader: about maxEvents, or fewer if there are no more. The
// result is empty if there is nothing new.
func (l *Log) Next(r *Reader, maxEvents int) (events []Event) {
	if max(r.position, r.skipDeletesTo) < l.horizon {
		l.restart(r, reasonTooSlow)
	}
	if r.resetReason != "" {
		events = append(events, Event{ID: l.At(r), Type: Reset, Reason: r.resetReason})
		r.resetReason = ""
	}
	if r.missed > 0 {
		events = append(events, Event{ID: l.At(r), Type: Lag, Missed: r.missed})
		r.missed = 0
	}
	for _, s := range l.slots[l.indexAfter(r.position):] {
		if len(events) >= maxEvents {
			return events
		}
		if s.isOutdated() {
			continue
		}
		if !r.ready && s.arrival > r.readyAfter {
			events = append(events, l.markReady(r, r.readyAfter))
		}
		r.position = s.arrival
		if e, selected := r.eventFor(s.entry); selected {
			e.ID = l.At(r)
			events = append(events, e)
		}
	}
	if r.position = l.lastArrival; !r.ready {
		events = append(events, l.markReady(r, l.lastArrival))
	}
	return events
}

// markReady makes the reader ready at an arrival number and returns the Ready event.
func (l *Log) markReady(r *Reader, at uint64) Event {
	r.position, r.ready = max(r.position, at), true
	return Event{ID: l.At(r), Type: Ready}
}

// eventFor returns the event that tells the reader about the entry. It returns false if the reader
// does not need it.
func (r *Reader) eventFor(e *entry) (Event, bool) {
	switch {
	case !r.filter.selects(e):
		return Event{}, false
	case !e.deleted:
		return Event{Type: Change, Key: e.Key, State: e.state}, true
	}
	return Event{Type: Delete, Key: e.Key}, e.arrival > r.skipDeletesTo
}

// selects reports whether the filter selects the entry.
func (f Filter) selects(e *entry) bool {
	if len(f.Kinds) > 0 && !slices.Contains(f.Kinds, e.Kind) {
		return false
	}
	return f.App == "" && !e.moved || f.App != "" && f.App == e.app
}

// beforeOverwrite is called before the entry's state is replaced by one with this arrival number.
// If the reader has not got the old state, it counts as missed. Before Ready the reader gets the
// new state instead, and Ready only after it.
func (r *Reader) beforeOverwrite(e *entry, arrival uint64) {
	if e.arrival <= r.position {
		return
	}
	if _, selected := r.eventFor(e); !selected {
		return
	}
	if !r.ready && e.arrival <= r.readyAfter {
		r.readyAfter = arrival
		return
	}
	r.missed++
}
