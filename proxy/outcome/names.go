package outcome

import (
	"net/netip"
	"strings"
	"time"
)

// lostNameTime is the time for which clients of a name count after the services have lost it.
const lostNameTime = time.Hour

// hostName is a name that a service has, or had until lostAt.
type hostName struct {
	app     string
	counter *Counter // knows the clients, also after the service is removed
	lostAt  time.Time
	streak  Streak
}

// LostName is a name that a service had, with the clients that still ask for it.
type LostName struct {
	Name, App string
	Streak    *Streak
}

// SetNames sets the app of each host name that services have now.
func (a *Apps) SetNames(apps map[string]string, now time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	names := map[string]*hostName{}
	for name, h := range a.names {
		if h.lostAt.IsZero() {
			h.lostAt = now
		}
		if now.Sub(h.lostAt) < lostNameTime {
			names[name] = h
		}
	}
	for name, app := range apps {
		names[name] = &hostName{app: app, counter: a.ofLocked(app)}
	}
	a.names = names
}

// AddUnknownName records that a client has asked for a name that no service has.
func (a *Apps) AddUnknownName(name string, client netip.Addr, now time.Time) {
	name = strings.ToLower(name)
	_, parent, _ := strings.Cut(name, ".")
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, h := range []*hostName{a.names[name], a.names["*."+parent]} {
		if h != nil && now.Sub(h.lostAt) < lostNameTime {
			h.streak.add(NoBackend, h.counter.witness(hashOf(client)))
			a.Mixed.blames.Store(true)
		}
	}
}

// LostNames returns the lost names that clients have asked for.
func (a *Apps) LostNames() (all []LostName) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for name, h := range a.names {
		if h.streak.Failures() > 0 {
			all = append(all, LostName{name, h.app, &h.streak})
		}
	}
	return all
}
