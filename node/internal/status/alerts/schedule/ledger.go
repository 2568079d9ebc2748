package schedule

import (
	"maps"
	"slices"
	"time"
)

const (
	maxTopics   = 128 // of a page
	maxRelapses = 4
	relapseTime = time.Hour // after an end, in which a beginning is a relapse
	keepTime    = 7 * 24 * time.Hour
	maxAhead    = time.Minute // a later timestamp is from a wrong clock
)

// Ledger records the sent messages by receiver ID. POPs exchange and save it as JSON, so the keys must not change.
type Ledger map[string]Page

// Page is the part of a Ledger for one receiver.
type Page struct {
	Delivered time.Time       `json:"delivered"` // the last message of any kind
	Topics    map[Topic]Entry `json:"topics"`
}

// Entry is the last message about a topic.
type Entry struct {
	Open     bool      `json:"open"`     // it was a beginning
	At       time.Time `json:"at"`       // the later message wins
	Seen     time.Time `json:"seen"`     // when any POP last had the finding
	Relapses uint8     `json:"relapses"` // each doubles the calm before an end

	Partial bool `json:"partial,omitempty"` // see Extent
}

// Ledger returns a copy of this POP's ledger.
func (s *Schedule) Ledger() Ledger {
	l := Ledger{}
	for id, r := range s.receivers {
		l[id] = Page{Delivered: r.page.Delivered, Topics: maps.Clone(r.page.Topics)}
	}
	return l
}

// Merge adds the ledger of another POP or of an earlier process.
func (s *Schedule) Merge(other Ledger, now time.Time) {
	for id, r := range s.receivers {
		if at := other[id].Delivered; at.After(r.page.Delivered) {
			r.page.Delivered = at
			r.clearFailure()
		}
		for topic, e := range other[id].Topics {
			r.page.Topics[topic] = r.page.Topics[topic].merge(e)
		}
		r.page.prune(now)
	}
}

func (e Entry) merge(other Entry) Entry {
	if other.At.After(e.At) {
		e, other = other, e
	}
	if other.Partial && other.At.Equal(e.At) {
		e.Partial = true
	}
	e.Seen = later(e.Seen, other.Seen)
	return e
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

func (p *Page) see(topic Topic, now time.Time) {
	if e := p.Topics[topic]; e.Open {
		e.Seen = later(e.Seen, now)
		p.Topics[topic] = e
	}
}

func (p *Page) setPartial(topic Topic) {
	if e := p.Topics[topic]; e.Open {
		e.Partial = true
		p.Topics[topic] = e
	}
}

func (p *Page) open() (n int) {
	for _, e := range p.Topics {
		if e.Open {
			n++
		}
	}
	return n
}

// record adds a message that was delivered. It wins against the one before, also if that POP's clock was ahead.
func (p *Page) record(events []Event, now time.Time) {
	p.Delivered = later(now, p.Delivered.Add(time.Millisecond))
	for _, event := range events {
		old := p.Topics[event.Topic]
		e := Entry{Open: event.State == Begins, Partial: event.Extent == Partial, At: later(now, old.At.Add(time.Millisecond)), Seen: now}
		switch {
		case event.State != Begins && event.State != Ends:
			continue
		case !e.Open || old.Open:
			e.Relapses = old.Relapses
		case now.Sub(old.At) < relapseTime:
			e.Relapses = min(old.Relapses+1, maxRelapses)
		}
		p.Topics[event.Topic] = e
	}
}

// prune corrects the timestamps of a wrong clock, and drops old entries.
func (p *Page) prune(now time.Time) {
	p.Delivered = notAhead(p.Delivered, now)
	for topic, e := range p.Topics {
		e.At, e.Seen = notAhead(e.At, now), notAhead(e.Seen, now)
		if p.Topics[topic] = e; now.Sub(e.Seen) > keepTime {
			delete(p.Topics, topic)
		}
	}
	if excess := len(p.Topics) - maxTopics; excess > 0 {
		leastNeeded := func(a, b Topic) int { return p.Topics[a].neededUntil().Compare(p.Topics[b].neededUntil()) }
		for _, topic := range slices.SortedFunc(maps.Keys(p.Topics), leastNeeded)[:excess] {
			delete(p.Topics, topic)
		}
	}
}

func (e Entry) neededUntil() time.Time {
	if e.Open {
		return e.Seen.Add(keepTime)
	}
	return e.At.Add(relapseTime)
}

func notAhead(t, now time.Time) time.Time {
	if t.Sub(now) > maxAhead {
		return now
	}
	return t
}
