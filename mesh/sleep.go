package mesh

import (
	"strings"
	"time"
)

// This file reads the state of a backend whose agent starts and stops it. Package wake decides when.

// Registration.Failing of such a backend can begin with these words. A failed start stays on record behind the first
// two, as in "asleep: start failed (exit status 1): no such unit".
const (
	Asleep      = "asleep"       // its agent starts it if clients wait
	Starting    = "starting"     // its agent has started it, and it has not passed its check yet
	StartFailed = "start failed" // the cause follows
)

// NoAgent replaces Asleep and Starting in a snapshot while no POP hears the backend's agent. The backend is down then.
const NoAgent = "asleep, and no POP hears its agent"

// Conditions about sleep.
var (
	Sleeping = NewCondition((*Backend).Sleeps)
	Wakeable = NewCondition((*Backend).MayWake)
	// Awaited selects the backends for which clients wait. An agent that is not heard may be restarting.
	Awaited = NewCondition(func(b *Backend) bool { return b.IsStopped() && b.isInService() })
)

// SleepState returns Asleep or Starting if the backend's agent reports one of them, and otherwise "".
func (b *Backend) SleepState() string {
	if b.Registration == nil {
		return ""
	}
	if state, _, _ := strings.Cut(b.Registration.Failing, ": "); state == Asleep || state == Starting {
		return state
	}
	return ""
}

// Sleeps reports whether the backend is asleep or starting. That is no failure.
func (b *Backend) Sleeps() bool { return b.SleepState() != "" }

// MayWake reports whether the backend sleeps, and gets clients once it is awake.
func (b *Backend) MayWake() bool { return b.Sleeps() && b.isInService() }

// LacksAgent reports whether the backend sleeps, and cannot be started.
func (b *Backend) LacksAgent() bool {
	return b.Registration != nil && b.Registration.Failing == NoAgent
}

// IsStopped reports whether the backend sleeps, with or without an agent.
func (b *Backend) IsStopped() bool { return b.Sleeps() || b.LacksAgent() }

// StartFailure returns why the last start of the backend has failed, or "" if it has not.
func (b *Backend) StartFailure() string {
	if b.Registration == nil {
		return ""
	}
	if text := strings.TrimPrefix(b.Registration.Failing, b.SleepState()+": "); strings.HasPrefix(text, StartFailed) {
		return text
	}
	return ""
}

// SleeperAt returns another backend of the same app that sleeps at the endpoint of b, or nil.
func (s *Snapshot) SleeperAt(b *Backend) *Backend {
	for other := range s.Backends.Where(Wakeable).OfApp(b.App) {
		if other.ID != b.ID && other.Endpoint() == b.Endpoint() {
			return other
		}
	}
	return nil
}

// WithAwake returns a snapshot in which those of these backends that sleep are awake, and reports whether there are any.
func (s *Snapshot) WithAwake(ids []string) (next *Snapshot, differs bool) {
	awake := map[string]*Backend{}
	for _, id := range ids {
		if b, ok := s.Backend(id); ok && b.IsStopped() {
			awake[id] = b.WithFailing("")
		}
	}
	next = new(*s)
	next.Backends = s.Backends.With(awake)
	return next, len(awake) > 0
}

// Override is a value for Registration.Failing that is newer than the row's.
type Override struct {
	Failing string
	Since   time.Time // in mesh time
}

// WithOverrides returns the set in which some registered backends have another state than their rows.
func (set Backends) WithOverrides(byID map[string]Override) Backends {
	changed := make(map[string]*Backend, len(byID))
	for id, o := range byID {
		b := set.Get(id)
		changed[id] = b.WithFailing(o.Failing)
		changed[id].Registration.row, changed[id].Registration.overriddenAt = b.Registration, o.Since
	}
	return set.With(changed)
}

// Row returns the registration as it is stored, without an Override.
func (r *Registration) Row() *Registration {
	if r.row != nil {
		return r.row
	}
	return r
}

// StateTime returns the time of the heartbeat that has set Failing.
func (r *Registration) StateTime() time.Time {
	if r.row != nil {
		return r.overriddenAt
	}
	return r.Heartbeat
}
