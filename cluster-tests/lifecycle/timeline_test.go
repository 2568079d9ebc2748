//go:build slow

package lifecycle

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"
)

// period is the time from the start of an event, or from its end, to the next period.
type period struct {
	began  time.Time
	event  string // a row of the table; empty between events
	target string // the POP to which it happens
	title  string // for people
}

// failure is an attempt of a client that went wrong at some time between from and to.
type failure struct {
	from, to     time.Time
	pop, service string
	symptom      symptom
	err          error
}

// timeline records periods and failures, and judges the failures by a table. It is safe for
// concurrent use.
type timeline struct {
	table allowances

	mu          sync.Mutex
	periods     []period
	failures    []failure            // not judged yet
	lastTrouble map[string]time.Time // the last failure or long wait, by service
}

func (l *timeline) begin(p period) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.periods = append(l.periods, p)
}

func (l *timeline) current() period {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.periods[len(l.periods)-1]
}

func (l *timeline) record(f failure) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.failures = append(l.failures, f)
	l.addTroubleLocked(f.service, f.to)
}

// addWait records that a client of a service has been waiting for seconds.
func (l *timeline) addWait(service string, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.addTroubleLocked(service, now)
}

func (l *timeline) addTroubleLocked(service string, at time.Time) {
	if l.lastTrouble == nil {
		l.lastTrouble = map[string]time.Time{}
	}
	l.lastTrouble[service] = at
}

func (l *timeline) lastTroubleOf(service string) time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lastTrouble[service]
}

// finding sums up the failures of one sort in one period.
type finding struct {
	period  period
	allowed bool
	first   failure
	count   int
}

func (f finding) String() string {
	return fmt.Sprintf("%s: %s at %s: %d %s, the first after %s: %v", f.period.title, f.first.service, f.first.pop,
		f.count, f.first.symptom, f.first.to.Sub(f.period.began).Round(time.Millisecond), f.first.err)
}

// judge returns the findings since its last call.
func (l *timeline) judge() []finding {
	l.mu.Lock()
	defer l.mu.Unlock()
	var all []finding
	for _, f := range l.failures {
		p, allowed := l.periodOfLocked(f)
		i := slices.IndexFunc(all, func(g finding) bool {
			return g.period == p && g.first.pop == f.pop && g.first.service == f.service && g.first.symptom == f.symptom
		})
		if i < 0 {
			i, all = len(all), append(all, finding{period: p, allowed: allowed, first: f})
		}
		all[i].count++
	}
	l.failures = nil
	return all
}

// periodOfLocked returns a period during the attempt that allows the failure. If there is none,
// it returns the period in which the attempt ended.
func (l *timeline) periodOfLocked(f failure) (last period, allowed bool) {
	for i, p := range l.periods {
		if p.began.After(f.to) || i+1 < len(l.periods) && l.periods[i+1].began.Before(f.from) {
			continue
		}
		if l.table.allows(cell{p.event, f.service, p.target == f.pop}, f.symptom) {
			return p, true
		}
		last = p
	}
	return last, false
}

func TestFailuresAreJudgedByTimePlaceAndSymptom(t *testing.T) {
	table, err := parseAllowances(allowedFailures)
	if err != nil {
		t.Fatal(err)
	}
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	l := timeline{table: table, periods: []period{{began: at(0)}, {began: at(10), event: "restart", target: "us"}, {began: at(20)}}}
	for _, c := range []struct {
		name         string
		from, to     int64
		pop, service string
		symptom      symptom
		allowed      bool
	}{
		{"refused while it restarts", 11, 12, "us", "ordered", refused, true},
		{"a cut that is noticed later", 19, 25, "us", "tcp", cut, true},
		{"a link to it is cut", 11, 12, "sa", "link", cut, true},
		{"before the event", 8, 9, "us", "ordered", refused, false},
		{"after the event", 21, 22, "us", "ordered", refused, false},
		{"at another POP", 11, 12, "sa", "ordered", refused, false},
		{"a failed handshake", 11, 12, "us", "ordered", unserved, false},
	} {
		l.record(failure{from: at(c.from), to: at(c.to), pop: c.pop, service: c.service, symptom: c.symptom})
		if got := l.judge(); len(got) != 1 || got[0].allowed != c.allowed {
			t.Errorf("%s: %+v, want one finding with allowed %v", c.name, got, c.allowed)
		}
	}
}
