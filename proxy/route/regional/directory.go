package regional

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
)

const (
	// silentAfter is the age from which a report no longer counts. An idle POP reports once a second.
	silentAfter = 1500 * time.Millisecond
	// maxUnreported is the number of guests for one app and region that are added to the last report.
	maxUnreported = 1024
)

// Carriers knows the other POPs.
type Carriers interface {
	// CarriersOf returns the live POPs of a region in a steady order, the best first.
	CarriersOf(geo.Region) []string
}

// Directory has the loads of all POPs, and the guests that this one has sent. It is safe for concurrent use. The zero
// value is ready, and takes the homes of a region in the order of their names.
type Directory struct {
	Carriers Carriers // set it before the first use

	mu         sync.Mutex
	isFrozen   bool
	own        map[string]Load // by app
	peers      map[string]*peer
	unreported map[queueKey][]time.Time // when the guests arrive that the last report may lack
}

type queueKey struct {
	app    string
	region geo.Region
}

type peer struct {
	at    time.Time       // of its report
	loads map[string]Load // by app
	way   way
}

// SetOwn sets the loads of this POP. The caller must not change them.
func (d *Directory) SetOwn(loads map[string]Load) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.own = loads
	maps.DeleteFunc(d.unreported, func(p queueKey, _ []time.Time) bool { _, stays := loads[p.app]; return !stays })
}

// Learn sets the loads that another POP has reported at a time. The caller must not change them. Without any, it forgets the POP.
func (d *Directory) Learn(pop string, at time.Time, loads map[string]Load) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.isFrozen {
		return
	}
	if len(loads) == 0 {
		delete(d.peers, pop)
		return
	}
	if d.peers == nil {
		d.peers, d.unreported = map[string]*peer{}, map[queueKey][]time.Time{}
	}
	if d.peers[pop] == nil {
		d.peers[pop] = new(peer)
	}
	d.peers[pop].at, d.peers[pop].loads = at, loads
}

// Freeze keeps the present homes and their last loads, for a process that gets no more reports after an upgrade. Its
// requests have no share of the far backends, but can still be guests.
func (d *Directory) Freeze() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.isFrozen = true
}

// loadLocked returns a peer's load, unless its report is too old or it is in another region.
func (d *Directory) loadLocked(p *peer, at queueKey, now time.Time) (Load, bool) {
	l := p.loads[at.app]
	return l, l.Region == at.region && (now.Sub(p.at) <= silentAfter || d.isFrozen)
}

// Own returns the outlook of a request that waits for this POP's region behind so many others. The POPs of a region
// that have queues take turns, so as many requests of each go first.
func (d *Directory) Own(app string, ahead int, now time.Time) Outlook {
	d.mu.Lock()
	defer d.mu.Unlock()
	own := d.own[app]
	o := Outlook{slots: float64(own.Slots), hold: own.Hold, mean: own.Mean + float64(own.Foreign), requests: float64(own.Slots) + float64(ahead)}
	for _, p := range d.peers {
		if l, ok := d.loadLocked(p, queueKey{app, own.Region}, now); ok {
			o.requests += float64(min(l.Waiting, int64(ahead)+1))
			o.mean += l.Mean
		}
	}
	return o
}

// Outlook returns what a guest that leaves now can expect of a far region. It returns false if that has no home.
func (d *Directory) Outlook(app string, region geo.Region, trip time.Duration, now time.Time) (Outlook, bool) {
	order := d.carriersOf(region)
	d.mu.Lock()
	defer d.mu.Unlock()
	o := Outlook{trip: trip, place: queueKey{app, region}}
	if o.home = d.homeLocked(o.place, order, now); o.home == "" {
		return o, false
	}
	home := d.peers[o.home]
	seen := home.loads[app]
	o.slots, o.hold, o.requests, o.mean = float64(seen.Slots), seen.Hold, float64(seen.Foreign), float64(seen.Foreign)
	for _, p := range d.peers {
		if l, ok := d.loadLocked(p, o.place, now); ok {
			o.requests, o.mean = o.requests+float64(l.Busy+l.Waiting), o.mean+l.Mean
		}
	}
	known := home.at
	d.unreported[o.place] = slices.DeleteFunc(d.unreported[o.place], known.After)
	for _, arrival := range d.unreported[o.place] {
		o.age(arrival.Sub(known))
		o.requests, known = o.requests+1, arrival
	}
	o.age(now.Add(trip / 2).Sub(known))
	return o, true
}

func (d *Directory) carriersOf(region geo.Region) []string {
	if d.Carriers == nil {
		return nil
	}
	return d.Carriers.CarriersOf(region)
}

// homeLocked returns the first of the POPs that takes guests and answers them, or "".
func (d *Directory) homeLocked(at queueKey, pops []string, now time.Time) string {
	if _, takesPart := d.own[at.app]; !takesPart {
		return ""
	}
	if d.Carriers == nil || d.isFrozen && len(pops) == 0 { // such a process has left the membership
		pops = slices.Sorted(maps.Keys(d.peers))
	}
	for _, name := range pops {
		if p := d.peers[name]; p != nil {
			if l, ok := d.loadLocked(p, at, now); ok && l.IsHome && p.way.isOpen(now) {
				return name
			}
		}
	}
	return ""
}

// Send returns the guest for a request that leaves, and adds it to the load of its region.
func (d *Directory) Send(r *Request, now time.Time) *Guest {
	d.mu.Lock()
	defer d.mu.Unlock()
	to := r.best
	if sent := d.unreported[to.place]; len(sent) < maxUnreported {
		d.unreported[to.place] = append(sent, now.Add(to.trip/2))
	}
	return &Guest{Home: to.home, Trip: to.trip, stay: r.stay(), directory: d}
}
