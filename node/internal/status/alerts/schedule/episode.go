package schedule

import (
	"cmp"
	"strings"
	"time"
)

// Multiples of Receiver.After.
const (
	patience = 5 // that a patient finding must last
	calm     = 2 // without a finding, before its topic ends

	eased = calm << maxRelapses // as a partial outage, before a total one is news again
)

// Topic is a severity with a subject, such as "outage shop". It gets one message at its beginning and one at its end.
type Topic string

// NewTopic returns a topic. The severity is one word.
func NewTopic(severity, subject string) Topic { return Topic(severity + " " + subject) }

// Split returns the arguments of NewTopic.
func (t Topic) Split() (severity, subject string) {
	severity, subject, _ = strings.Cut(string(t), " ")
	return severity, subject
}

// Extent says how much of an app fails. A topic that was told as Partial begins once more when it is Total.
type Extent uint8

// The extents, the worst last.
const (
	Unknown Extent = iota
	Partial
	Total
)

// Finding is a topic that has a warning now.
type Finding struct {
	Topic         Topic
	Text, Command string
	Extent        Extent
	Patient       bool // it may be routine, such as a reboot
	Muted         bool // another topic tells of it, so it only keeps its own from ending
}

// The states of an Event.
const Begins, Ends, Heartbeat, Test = "begins", "ends", "heartbeat", "test"

// Event is one part of a message.
type Event struct {
	State string
	Finding
	LastSeen time.Time // for Ends, whose Finding has only its topic
}

// compareEvents puts beginnings first, and of these the outages.
func compareEvents(a, b Event) int {
	return cmp.Or(cmp.Compare(a.State, b.State), cmp.Compare(a.Topic, b.Topic))
}

// episode follows a topic from its first finding until it is calm.
type episode struct {
	Finding
	lasted time.Duration // in sum, so that a flicker is one outage
	absent time.Duration // since the last finding
	steady time.Duration // for which it has had its present Extent
}

func (r *receiver) observe(found []Finding, elapsed time.Duration, now time.Time) {
	for _, e := range r.episodes {
		e.absent += elapsed
	}
	for _, f := range found {
		if r.page.see(f.Topic, now); f.Muted {
			continue
		}
		if e := r.episodes[f.Topic]; e != nil {
			e.extend(f, elapsed)
			if f.Extent == Partial && e.steady >= eased*r.After {
				r.page.setPartial(f.Topic)
			}
		} else {
			r.episodes[f.Topic] = &episode{Finding: f}
		}
	}
	for topic, e := range r.episodes {
		if e.absent > calm*r.After {
			delete(r.episodes, topic)
		}
	}
}

func (e *episode) extend(f Finding, elapsed time.Duration) {
	next := episode{Finding: f, lasted: e.lasted + elapsed}
	if f.Extent == e.Extent {
		next.steady = e.steady + elapsed
	}
	*e = next
}

// untold returns the episodes that have lasted long enough, and that no message has begun, or only as partial. If the
// page is full of open topics, it returns no new ones: they could not be recorded, and would be sent again and again.
func (r *receiver) untold() (all []*episode) {
	room := maxTopics - r.page.open()
	for topic, e := range r.episodes {
		last := r.page.Topics[topic]
		isNew := !last.Open && len(all) < room && e.lasted >= e.mustLast(r.After)
		isWorse := last.Open && last.Partial && e.Extent == Total && e.steady >= r.After
		if isNew || isWorse {
			all = append(all, e)
		}
	}
	return all
}

func (f Finding) mustLast(after time.Duration) time.Duration {
	if f.Patient {
		return patience * after
	}
	return after
}

// hasNews is also true in the pause of a flicker, so that a POP keeps its place in the turns.
func (r *receiver) hasNews(now time.Time) bool {
	return !r.Heartbeat && len(r.untold())+len(r.endings(now)) > 0
}

func (r *receiver) beginnings() (events []Event) {
	for _, e := range r.untold() {
		if e.absent == 0 {
			events = append(events, Event{State: Begins, Finding: e.Finding})
		}
	}
	return events
}

// endings returns the open topics that no POP has seen for long enough. A new process first looks for itself.
func (r *receiver) endings(now time.Time) (events []Event) {
	for topic, e := range r.page.Topics {
		if e.Open && min(now.Sub(e.Seen), r.uptime) > calm*r.After<<min(e.Relapses, maxRelapses) {
			events = append(events, Event{State: Ends, Topic: topic, LastSeen: e.Seen})
		}
	}
	return events
}
