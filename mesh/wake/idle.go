package wake

import (
	"math"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// Reports miss short requests. So a POP finds out whether a backend is unused by a survey, in which all POPs tell their counters.
const (
	surveysPerIdleTime = 8
	minSurveyGap       = 250 * time.Millisecond
)

// Usage is the use of a backend by one POP, or the sum of several.
type Usage struct {
	Opened      int64 `json:"opened"`      // connections and requests since the process started
	Connections int64 `json:"connections"` // open now, with streams
	AsleepMS    int64 `json:"asleep_ms"`   // the time of the backend's state if it is stopped, and otherwise 0; in a sum, the earliest
}

// UsageOf returns a POP's use of a backend. b is nil if the POP lacks the row.
func UsageOf(b *mesh.Backend, opened, connections int64) Usage {
	u := Usage{Opened: opened, Connections: connections}
	if b != nil && b.IsStopped() {
		u.AsleepMS = b.Registration.StateTime().UnixMilli()
	}
	return u
}

// IsValid reports whether a POP can have this use. Other numbers could cancel the connections of other POPs in a sum.
func (u Usage) IsValid() bool {
	return u.Opened >= 0 && u.Connections >= 0 && u.Connections <= math.MaxInt32
}

// Plus returns the use by the POPs of both u and other.
func (u Usage) Plus(other Usage) Usage {
	return Usage{u.Opened + other.Opened, u.Connections + other.Connections, min(u.AsleepMS, other.AsleepMS)}
}

// hasLeft reports whether all POPs have stopped using a backend. An earlier sleep does not count, because the
// state of the time in between may still reach that POP.
func (u Usage) hasLeft(b *mesh.Backend) bool {
	return u.Connections == 0 && u.AsleepMS >= b.Registration.StateTime().UnixMilli()
}

// MissesHalf reports whether a POP that hears so many others cannot ask half of the mesh. It may then be the one that
// is cut off, so it does not take the silent POPs for dead.
func MissesHalf(heard, silent int) bool { return silent > heard }

// use has the times of one backend's surveys, and the result of the last one.
type use struct {
	lastRead   time.Time // by Plan
	askedAt    time.Time // when the last survey began
	surveyedAt time.Time // the same for the last complete one
	last       Usage     // its result
	usedAt     time.Time // the latest time at which a POP may have used the backend
}

func (p *Planner) useOf(id string, now time.Time) *use {
	if p.uses[id] == nil {
		p.uses[id] = &use{usedAt: now}
	}
	p.uses[id].lastRead = now
	return p.uses[id]
}

// beginSurvey reports whether a survey is due, and if so records that it begins.
func (u *use) beginSurvey(gap time.Duration, now time.Time) bool {
	if now.Sub(u.askedAt) < gap {
		return false
	}
	u.askedAt = now
	return true
}

// Surveyed records the sum of the usage of all live POPs. began is the time of the Plan that has asked for it. Leave out a
// survey that one of them has not answered: the counters in the next one cover its time.
func (p *Planner) Surveyed(id string, sum Usage, began time.Time) {
	u := p.uses[id]
	if u == nil || began.Before(u.surveyedAt) {
		return
	}
	isFirst := u.surveyedAt.IsZero()
	if isFirst || sum.Opened != u.last.Opened || sum.Connections > 0 || u.last.Connections > 0 {
		u.usedAt = began
	}
	u.surveyedAt, u.last = began, sum
}

// planSleep lets the backend at index sleep once it has been unused or spare for idleTime. The first one of a pool stays
// while any is used. A complete survey must confirm each sleep, so none begins while a POP cannot take part.
func (p *Planner) planSleep(app App, index int, w *watch, idleTime time.Duration, now time.Time) (step Step, survey []string) {
	b := app.Backends[index]
	if b.IsCutOff {
		w.neededAt, w.usedAt = now, now
		return "", nil
	}
	watched, maySpare := app.Backends[index:index+1], false
	if app.IsPooled && b.Works && b.HardLimit > 0 {
		slots := app.slotsBefore(index)
		maySpare = slots > 0
		if !maySpare {
			watched = slices.DeleteFunc(slices.Clone(app.Backends), func(other Backend) bool { return !other.Works })
		}
		if app.load() > slots {
			w.neededAt = now
		}
	}
	for _, other := range watched {
		w.usedAt = later(w.usedAt, p.useOf(other.ID, now).usedAt)
	}
	idleSince := w.usedAt
	if maySpare && w.neededAt.Before(idleSince) {
		idleSince = w.neededAt
	}
	due, isIdle := idleSince.Add(idleTime), true
	for _, other := range watched {
		u := p.useOf(other.ID, now)
		isIdle = isIdle && !u.surveyedAt.Before(due)
		gap := max(idleTime/surveysPerIdleTime, minSurveyGap)
		if mayBeLast := !now.Before(due) && u.askedAt.Before(due); mayBeLast {
			gap = 0
		}
		if u.beginSurvey(gap, now) {
			survey = append(survey, other.ID)
		}
	}
	if isIdle {
		return Sleep, nil
	}
	return "", survey
}

// load returns the clients that are served or wait.
func (app App) load() (clients int64) {
	for _, b := range app.Backends {
		clients += b.Connections
	}
	return clients + CountClients(app.Demands)
}

// slotsBefore returns the sum of the hard limits of the working backends before index.
func (app App) slotsBefore(index int) (slots int64) {
	for _, b := range app.Backends[:index] {
		if b.Works {
			slots += b.HardLimit
		}
	}
	return slots
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
