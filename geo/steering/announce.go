package steering

import (
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
)

const (
	announceAfter   = 5 * time.Second  // a POP must be able to serve for this time
	withdrawAfter   = 2 * time.Second  // after a fault; the other POPs hear of it in that time
	sharedFault     = 6 * time.Second  // replaces withdrawAfter if other POPs have a fault too: much news slows gossip
	lastingFault    = 10 * time.Second // by then a fault of all POPs has shown on each
	firstPause      = 30 * time.Second // after a withdrawal for a fault; each one doubles it
	maxPause        = 5 * time.Minute
	resetPauseAfter = 2 * maxPause // after this time without a fault, the next pause is firstPause again
)

// Announcement decides whether a POP announces its anycast address. Networks punish routes that
// change often, and if a fault withdrew the address everywhere at once, no client would find any POP.
type Announcement struct {
	Announced bool
	Faulty    bool // the POP announces the address but cannot serve; the other POPs must know

	servesSince time.Time // zero: the POP cannot serve
	faultySince time.Time
	servedAt    time.Time // the last Update with Situation.Serves
	pause       time.Duration
	pausedAt    time.Time
}

// Situation is the input of Announcement.Update.
type Situation struct {
	State      State
	Serves     bool // the POP can serve at least one app
	Announcing int  // number of other POPs that announce the address
	Serving    int  // number of those that are not faulty; a POP that is cut off counts the silent ones too
	NotServing int  // number of other POPs in service that are faulty or do not announce it
	InService  int  // number of POPs that could announce it, with this one: not silent, stopping or in maintenance
	Before     int  // number of other POPs that announce it, are faulty, and may withdraw it before this one
	Isolated   bool // the POP hears fewer than half of the others
}

// Update decides anew whether this POP announces the address. In maintenance and while it stops, it does
// not. Otherwise it announces the address after it was able to serve for some time, or at once if no
// other POP that can serve announces it. It withdraws the address after it had a fault for some time. blocked is true
// if it should withdraw, but does not because it is isolated or too few other POPs announce the address.
// If many POPs have a fault, those that had it first withdraw. One that serves no app for long withdraws in
// any case, if another POP serves.
func (a *Announcement) Update(s Situation, now time.Time) (blocked bool) {
	defer func() { a.Faulty = a.Announced && !a.faultySince.IsZero() }()
	if s.Serves || a.servedAt.IsZero() {
		a.servedAt = now
	}
	switch {
	case s.State == Maintenance || s.State == Stopping:
		a.Announced, a.servesSince, a.faultySince, a.pause = false, time.Time{}, time.Time{}, 0
		return false
	case s.State == Ready && s.Serves:
		a.faultySince = time.Time{}
		if a.servesSince.IsZero() {
			a.servesSince = now
		}
		settled := now.Sub(a.servesSince) >= announceAfter && (a.pause == 0 || now.Sub(a.pausedAt) >= a.pause)
		if settled || s.Announcing == s.Before {
			a.Announced = true
		}
		if now.Sub(a.servesSince) >= resetPauseAfter {
			a.pause = 0
		}
		return false
	}
	if s.State == Failing && s.Serves && s.Announcing == 0 { // better than no POP
		a.Announced = true
	}
	a.servesSince = time.Time{}
	if a.faultySince.IsZero() {
		a.faultySince = now
	}
	if lasted := now.Sub(a.faultySince); !a.Announced || lasted < withdrawAfter || s.NotServing > 0 && lasted < sharedFault {
		return false
	}
	useless := !s.Serves && s.Serving > 0 && now.Sub(a.servedAt) >= lastingFault
	if !useless && (s.Isolated || 2*(s.Announcing-s.Before) < s.InService) {
		return true
	}
	a.Announced, a.pausedAt, a.pause = false, now, loops.NextBackoff(a.pause, firstPause, maxPause)
	return false
}
