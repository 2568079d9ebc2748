// Package feed is a log of state changes with only the latest state of each key. Readers can stop
// at any event and resume there later.
//
//	l := feed.NewLog("sa-1f2e3d4c", incarnation)
//	l.Put(feed.Key{Kind: feed.Backend, Name: "sa-node-1"}, "myapp", state, now)
//	r := l.Open(nil, feed.Filter{}) // all current states, then changes
//	for _, e := range l.Next(r, 64) {
//		fmt.Println(e.Type, e.ID, e.Key) // change sa-1f2e3d4c/17/1 {backend sa-node-1}
//	}
//	r = l.Open(&id, feed.Filter{}) // continues after the event with this ID
//
// Each change of a key gets the next arrival number. The log keeps only the latest state of each
// key, in the order of arrival, so the position of a reader is one number. A reader that is slow
// does not get states that were overwritten in the meantime, but a Lag event with their number.
// Deletes are kept too, up to a limit and an age. A reader that may have missed a purged delete
// starts again with a Reset.
//
// So without a Reset a reader gets no event twice, and it always gets the last state of every key.
// A Log is not safe for concurrent use and has no clock. States are bytes that must not change
// after Put.
package feed

import (
	"bytes"
	"cmp"
	"slices"
	"time"
)

// Kind is the type of the object that a key identifies.
type Kind string

const (
	Backend Kind = "backend"
	Service Kind = "service"
	Health  Kind = "health" // of a backend, from health checks
	Member  Kind = "member"
	Warning Kind = "warning"
)

// Kinds contains all kinds.
var Kinds = []Kind{Backend, Service, Health, Member, Warning}

// Key identifies an object.
type Key struct {
	Kind Kind
	Name string
}

// Limits for the deletes that the log keeps.
const (
	maxDeletes      = 10_000
	deleteRetention = time.Hour
)

// Log contains the latest state of every key.
type Log struct {
	node        string
	epoch       uint64
	lastArrival uint64 // arrival number of the latest change
	horizon     uint64 // arrival number up to which deletes may have been purged
	keys        map[Key]*entry
	movedKeys   map[appKey]*entry // deletes for readers of the app that a key belonged to before
	slots       []slot            // by arrival number, including outdated ones
	outdated    int               // number of outdated slots
	deletes     []deletion
	readers     map[*Reader]bool
}

// entry is the latest state of a key.
type entry struct {
	Key
	arrival uint64 // 0: purged
	app     string
	state   []byte
	deleted bool
	moved   bool // the key belongs to another app now; only readers of this app see a delete
}

// appKey identifies a key as part of an app.
type appKey struct {
	Key
	app string
}

// slot is the position of an entry in the log. It is outdated if the entry got a newer one.
type slot struct {
	arrival uint64
	*entry
}

func (s slot) isOutdated() bool { return s.entry.arrival != s.arrival }

// deletion is a delete, or the move of a key to another app, and its time.
type deletion struct {
	slot
	at time.Time
}

// NewLog returns an empty log. epoch must be different for each log of a node, so that IDs of
// earlier ones are recognized.
func NewLog(node string, epoch uint64) *Log {
	return &Log{node: node, epoch: epoch, keys: map[Key]*entry{}, movedKeys: map[appKey]*entry{}, readers: map[*Reader]bool{}}
}

// Put sets the state of a key and the app to which it belongs, or "" for none. It returns false if
// nothing changed. The log keeps state without copying it.
func (l *Log) Put(k Key, app string, state []byte, now time.Time) bool {
	e := l.keys[k]
	if e != nil && !e.deleted && e.app == app && bytes.Equal(e.state, state) {
		return false
	}
	if e != nil && e.app != app {
		l.moveToOtherApp(e, now)
		e = nil
	}
	if e == nil {
		e = &entry{Key: k, app: app}
		l.keys[k] = e
	}
	if former := l.movedKeys[appKey{k, app}]; former != nil { // the key returns to this app
		l.reportOverwrite(former)
		former.arrival = 0
		l.outdated++
		delete(l.movedKeys, appKey{k, app})
	}
	l.moveToEnd(e)
	e.state, e.deleted = state, false
	l.purgeDeletes(now)
	return true
}

// Delete deletes a key. It returns false if the key does not exist.
func (l *Log) Delete(k Key, now time.Time) bool {
	e := l.keys[k]
	if e == nil || e.deleted {
		return false
	}
	l.moveToEnd(e)
	e.state, e.deleted = nil, true
	l.deletes = append(l.deletes, deletion{slot{e.arrival, e}, now})
	l.purgeDeletes(now)
	return true
}

// moveToEnd moves an entry to the end of the log because it gets a new state.
func (l *Log) moveToEnd(e *entry) {
	if e.arrival != 0 {
		l.reportOverwrite(e)
	}
	l.appendSlot(e)
}

// reportOverwrite tells all readers that the entry's state is about to be overwritten.
func (l *Log) reportOverwrite(e *entry) {
	for r := range l.readers {
		r.beforeOverwrite(e, l.lastArrival+1)
	}
}

// appendSlot appends the entry to the log with the next arrival number. It removes outdated slots
// if they are the majority.
func (l *Log) appendSlot(e *entry) {
	if e.arrival != 0 {
		l.outdated++
	}
	l.lastArrival++
	e.arrival = l.lastArrival
	l.slots = append(l.slots, slot{e.arrival, e})
	if l.outdated > 64 && l.outdated > len(l.slots)/2 {
		l.slots = slices.DeleteFunc(l.slots, slot.isOutdated)
		l.outdated = 0
	}
}

// moveToOtherApp prepares an entry for the move of its key to another app: readers of the old app
// get a delete. If the key was already deleted, the earlier delete stays.
func (l *Log) moveToOtherApp(e *entry, now time.Time) {
	exists, next := !e.deleted, l.lastArrival+1
	if exists {
		next++
	}
	for r := range l.readers {
		if exists || r.filter.App == "" {
			r.beforeOverwrite(e, next)
		}
	}
	if exists {
		l.appendSlot(e)
		l.deletes = append(l.deletes, deletion{slot{e.arrival, e}, now})
	}
	e.state, e.deleted, e.moved = nil, true, true
	l.movedKeys[appKey{e.Key, e.app}] = e
}

// purgeDeletes purges deletes that exceed the limits.
func (l *Log) purgeDeletes(now time.Time) {
	for len(l.deletes) > 0 {
		d := l.deletes[0]
		if !d.isOutdated() {
			if len(l.deletes) <= maxDeletes && now.Sub(d.at) <= deleteRetention {
				return
			}
			if d.moved {
				delete(l.movedKeys, appKey{d.Key, d.app})
			} else {
				delete(l.keys, d.Key)
			}
			l.horizon = d.slot.arrival
			d.entry.arrival = 0
			l.outdated++
		}
		l.deletes[0] = deletion{}
		l.deletes = l.deletes[1:]
	}
}

// indexAfter returns the index of the first slot after an arrival number.
func (l *Log) indexAfter(arrival uint64) int {
	i, found := slices.BinarySearchFunc(l.slots, arrival, func(s slot, n uint64) int { return cmp.Compare(s.arrival, n) })
	if found {
		i++
	}
	return i
}
