package reports

import (
	"iter"
	"maps"
	"slices"
	"time"
)

// forgetAfter is the time for which the counts of a silent POP are kept. If it resumes, it sends only what has changed.
const forgetAfter = time.Minute

// Peer is the state of another POP, as its reports have described it.
type Peer struct {
	Name        string
	Incarnation uint64
	Seq         uint64
	At          time.Time     // when its last report was made
	Delay       time.Duration // that its last report took to arrive
	Counts      map[string]int64
	Rates       map[AppRegion]float64
	Notes       Notes
	IsInherited bool // it has not reported to this process yet
	IsExpired   bool // its last report is older than Lifetime, so the sums leave it out
}

// IsSilent reports whether the last report is older than SilentAfter.
func (p *Peer) IsSilent(now time.Time) bool { return now.Sub(p.At) > SilentAfter }

// Sums adds up the reports of the peers that have not expired. In each call, a nil map has no entries.
type Sums interface {
	// AddCount adds n, which can be negative, to the connections with a backend.
	AddCount(backend string, n int64)
	// ReplaceRates replaces the rates of one peer.
	ReplaceRates(old, rates map[AppRegion]float64)
	// ReplaceNotes replaces the notes of one peer.
	ReplaceNotes(old, notes Notes)
}

// Peers has the state of each POP that has reported within the last minute. It is not safe for concurrent use.
type Peers struct {
	sums   Sums
	byName map[string]*Peer
}

// NewPeers returns an empty set that passes all changes to sums.
func NewPeers(sums Sums) *Peers { return &Peers{sums: sums, byName: map[string]*Peer{}} }

// Get returns a peer, which may have expired, or nil.
func (ps *Peers) Get(name string) *Peer { return ps.byName[name] }

// Names returns the sorted names of all peers, also of the expired ones.
func (ps *Peers) Names() []string { return slices.Sorted(maps.Keys(ps.byName)) }

// Current yields the peers that have not expired, in any order.
func (ps *Peers) Current() iter.Seq[*Peer] {
	return func(yield func(*Peer) bool) {
		for _, p := range ps.byName {
			if !p.IsExpired && !yield(p) {
				return
			}
		}
	}
}

// Accept returns the sender of a report, or nil if a later report of it has been applied. A new incarnation gets a new Peer.
// The caller can compare the report with the state before it calls Apply.
func (ps *Peers) Accept(r Report) *Peer {
	p := ps.byName[r.POP]
	if p == nil || r.Incarnation > p.Incarnation {
		ps.Remove(r.POP)
		p = &Peer{Name: r.POP, Incarnation: r.Incarnation, Counts: map[string]int64{}}
		ps.byName[r.POP] = p
		return p
	}
	isNewer := r.Seq > p.Seq || p.IsInherited
	if r.Incarnation < p.Incarnation || !isNewer {
		return nil
	}
	return p
}

// Apply merges a report into the state of its sender. Counts that it leaves out stay as they were, unless the report is whole.
// Values beyond the limits are cut to them.
func (ps *Peers) Apply(p *Peer, r Report, now time.Time) {
	p.At, p.Seq, p.Delay, p.IsInherited = r.At, r.Seq, now.Sub(r.At), r.IsInherited
	ps.setExpired(p, p.Delay > Lifetime)
	if r.Whole {
		for id := range p.Counts {
			ps.setCount(p, id, 0)
		}
	}
	for id, n := range r.Counts {
		if _, isKnown := p.Counts[id]; isKnown || len(p.Counts) < MaxBackends {
			ps.setCount(p, id, min(max(n, 0), MaxConnections))
		}
	}
	if !p.IsExpired {
		ps.sums.ReplaceNotes(p.Notes, r.Notes)
	}
	p.Notes = r.Notes
	if !r.IsShort() {
		ps.setRates(p, r.Rates)
	}
}

func (ps *Peers) setCount(p *Peer, id string, n int64) {
	if !p.IsExpired && n != p.Counts[id] {
		ps.sums.AddCount(id, n-p.Counts[id])
	}
	if n == 0 {
		delete(p.Counts, id)
	} else {
		p.Counts[id] = n
	}
}

func (ps *Peers) setRates(p *Peer, reported map[AppRegion]float64) {
	rates := maps.Clone(reported)
	for place, rate := range rates {
		if !(rate >= 0) { // NaN too
			rate = 0
		}
		rates[place] = min(rate, maxRate)
	}
	if !p.IsExpired {
		ps.sums.ReplaceRates(p.Rates, rates)
	}
	p.Rates = rates
}

// setExpired takes a peer out of the sums, or adds it again.
func (ps *Peers) setExpired(p *Peer, isExpired bool) {
	if p.IsExpired == isExpired {
		return
	}
	p.IsExpired = isExpired
	if isExpired {
		for id, n := range p.Counts {
			ps.sums.AddCount(id, -n)
		}
		ps.sums.ReplaceRates(p.Rates, nil)
		ps.sums.ReplaceNotes(p.Notes, nil)
		return
	}
	for id, n := range p.Counts {
		ps.sums.AddCount(id, n)
	}
	ps.sums.ReplaceRates(nil, p.Rates)
	ps.sums.ReplaceNotes(nil, p.Notes)
}

// Remove forgets a peer, which may be unknown.
func (ps *Peers) Remove(name string) {
	if p := ps.byName[name]; p != nil {
		ps.setExpired(p, true)
		delete(ps.byName, name)
	}
}

// Expire takes the peers whose last report is older than Lifetime out of the sums. It removes those that have been
// silent for a minute, and returns their names.
func (ps *Peers) Expire(now time.Time) (removed []string) {
	for name, p := range ps.byName {
		switch age := now.Sub(p.At); {
		case age > forgetAfter:
			ps.Remove(name)
			removed = append(removed, name)
		case age > Lifetime:
			ps.setExpired(p, true)
		}
	}
	return removed
}

// Latest returns a whole report for each peer that has not expired, sorted by name. Applying those to an empty set gives the same state.
func (ps *Peers) Latest() []Report {
	all := make([]Report, 0, len(ps.byName))
	for _, name := range ps.Names() {
		if p := ps.byName[name]; !p.IsExpired {
			r := Report{POP: name, Incarnation: p.Incarnation, Seq: p.Seq, At: p.At, Whole: true, Counts: maps.Clone(p.Counts), Rates: p.Rates, Notes: p.Notes}
			if r.IsShort() {
				r.Notes = maps.Clone(r.Notes)
				delete(r.Notes, sameRatesTopic)
			}
			all = append(all, r)
		}
	}
	return all
}
