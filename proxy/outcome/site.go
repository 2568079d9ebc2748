package outcome

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	maxParts     = 128 // of a site
	sparePlaces  = 16  // of these are freed each second, so that invented paths cannot keep a real one out
	minUnserved  = 20  // logins and handshakes that fail, from which a site without a good answer is named
	maxNameBytes = 256 // of a path or a host

	notModified, needsLogin, notFound = 304, 401, 404
)

// Part is a part of a site. The zero value is the whole site.
type Part struct {
	Name   string // a host, the start of a path, or ""
	Writes bool   // the method is none of GET, HEAD and OPTIONS
	TLS    bool   // the handshakes for a host, not its requests
}

// IsPath reports whether the name is the start of a path.
func (p Part) IsPath() bool { return strings.HasPrefix(p.Name, "/") }

// Site finds out where the visitors of a web site fare clearly worse than they did. The zero value is ready, and
// it is safe for concurrent use. See docs/internals/warnings.md for the rule.
type Site struct {
	mu             sync.Mutex
	past           *past  // nil until the first visit
	now            second // of the last Judge
	visits, misses uint64 // since the process started
	hasFailed      bool   // see Visit.showsFault
	assets         missingAssets
	noBackendFor   []string // the targets for which a request has found no backend; only appended to
}

// Add counts a visit. It allocates only for a new part. It never waits: a busy site is judged by a sample.
func (s *Site) Add(v *Visit) {
	b, hash := ballot{Symptom: v.Symptom, Grade: v.Grade, client: v.clientID(), app: cmp.Or(v.BackendApp, v.App), began: v.Time}, v.pathHash()
	if !s.mu.TryLock() {
		return
	}
	defer s.mu.Unlock()
	if s.past == nil {
		s.past = newPast()
	}
	s.now, s.visits = cmp.Or(s.now, second(v.Time.Unix())), s.visits+1
	switch site := s.past.site(); {
	case v.Method != "":
		b.known = s.past.Paths.touch(hash, v.Grade == Good)
		b.lacksAssets = v.IsAsset && s.assets.add(v, hash)
		s.hasFailed = s.hasFailed || v.showsFault()
		if v.Outcome == NoBackend && len(s.noBackendFor) < maxParts && !slices.Contains(s.noBackendFor, v.App) {
			s.noBackendFor = append(s.noBackendFor, v.App)
		}
		s.addRequestLocked(v, &b, site)
		if v.IsHome && v.Grade == Good && len(v.Host) < maxNameBytes {
			s.past.addHome(v)
		} else if v.Grade == Broken {
			s.past.addFailure(v, b.known)
		}
	case v.Outcome == Handshake:
		if p := s.past.score(Part{Name: v.Host, TLS: true}, v.Grade == Good); p != nil {
			p.vote(&b, site, s.now)
		} else {
			s.misses++
		}
	case site.hasServed(b.client):
		site.vote(&b, site, s.now)
	}
}

// HasServed reports whether the site has served the host and path of a visit. It returns false rather than wait.
func (s *Site) HasServed(v *Visit) bool {
	if !s.mu.TryLock() {
		return false
	}
	defer s.mu.Unlock()
	return s.past != nil && s.past.Paths.touch(v.pathHash(), false)
}

// HasServedBelow reports whether the site may have served a path that begins like this one. It compares at most two segments.
func (s *Site) HasServedBelow(path string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.past == nil || !s.past.site().exists() {
		return false
	}
	first, both := segments(path)
	mayBePruned := len(s.past.Places) >= maxParts-sparePlaces
	if first == otherPaths || first == "/" || mayBePruned {
		return true
	}
	name := cmp.Or(both, first)
	return s.past.Places[Part{Name: name}].exists() || s.past.Places[Part{Name: name, Writes: true}].exists()
}

func (s *Site) addRequestLocked(v *Visit, b *ballot, site *partScore) {
	find := func(wanted bool, name string, writes bool) *partScore {
		if !wanted {
			return nil
		}
		return s.past.score(Part{Name: name, Writes: writes}, v.Grade == Good)
	}
	first, both := segments(v.Path)
	writes := v.Method != "GET" && v.Method != "HEAD" && v.Method != "OPTIONS"
	segment := find(true, first, writes)
	switch {
	case v.Grade == Intended && b.known:
		b.Grade = Good
	case v.Grade == Intended:
		return
	case v.Grade != Good && !b.known && !b.countsOnNewPath(site, segment, first):
		s.misses++
		return
	case v.Status == notFound && s.isGoneLocked(first, segment):
		segment.vote(b, site, s.now)
		return
	}
	page := find(both != "" && v.Status != notFound, both, writes) // single pages come and go
	for _, p := range [...]*partScore{site, find(v.Host != "", v.Host, false), find(writes, "", true), segment, page} {
		if p != nil {
			p.vote(b, site, s.now)
		}
	}
}

// countsOnNewPath reports whether a failure counts although its path was never served. Scanners cause most of these.
func (b *ballot) countsOnNewPath(site, segment *partScore, name string) bool {
	if b.Grade == Broken && (!site.exists() || segment.exists() && name != otherPaths) {
		return true
	}
	if b.lacksAssets {
		return segment.exists()
	}
	return b.Status != notFound && b.Status != needsLogin && segment.exists() && segment.hasServed(b.client)
}

// isGoneLocked reports whether a path has answered 404 for a day, while the site serves.
func (s *Site) isGoneLocked(name string, p *partScore) bool {
	return p != nil && p.Run.Warns && p.Run.Symptom.Status == notFound && len(name) > 1 && name[0] == '/' &&
		s.now-p.Run.Since > day && s.past.site().LastServed > p.Run.Since+day/2
}

// Outage is a part whose visitors fare clearly worse than they did.
type Outage struct {
	Part
	Symptom
	Since, Last    time.Time // of the first and the last failure
	Served, Failed uint64    // requests since then
	FailingApp     FailingApp
}

// Verdict is the state of a site.
type Verdict struct {
	Outages  []Outage // the first one explains the failures best
	Gone     []string // paths that have answered 404 for a day
	Unserved bool     // it has had requests, and has served none
	Misses   uint64   // failures that did not count; the past of another POP may know their paths

	NoBackendFor []string // the site or the targets of its routes, if a request has found no backend there since the process started
}

// Judge sets the site's clock and returns its state. Call it once a second.
func (s *Site) Judge(at time.Time) Verdict {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := second(at.Unix())
	fades := s.now != 0 && now/hour != s.now/hour
	if s.now = now; s.past == nil {
		return Verdict{}
	}
	site := s.past.site()
	isNew := !site.exists() && !s.past.Accepted
	v := Verdict{Misses: s.misses, NoBackendFor: s.noBackendFor, Unserved: isNew && (s.hasFailed || s.misses >= minUnserved)}
	for key, p := range s.past.Places {
		switch r := &p.Run; {
		case r.Score > 0 && p.isOver(site, now):
			*r = run{}
		case s.isGoneLocked(key.Name, p):
			v.Gone = append(v.Gone, key.Name)
		case r.Warns:
			v.Outages = append(v.Outages, Outage{key, r.Symptom, time.Unix(int64(r.Since), 0), time.Unix(int64(r.Last), 0), r.Served, r.Failed, r.FailingApp})
		case fades:
			p.Refused, p.All = p.Refused*23/24, p.All*23/24
		}
	}
	slices.Sort(v.Gone)
	slices.SortFunc(v.Outages, func(a, b Outage) int { return cmp.Or(cmp.Compare(b.fit(), a.fit()), cmp.Compare(b.Name, a.Name)) })
	s.past.prune()
	return v
}

// fit is highest for the part with most of the failures and fewest other requests. Of similar ones, a path
// says most, and a host least, because it may be the only one.
func (o Outage) fit() float64 {
	fit := float64(o.Failed) * float64(o.Failed) / float64(o.Failed+o.Served+1)
	if o.IsPath() {
		return fit * 1.2
	} else if o.Name != "" {
		return fit * 0.9
	}
	return fit
}

// Accept makes what visitors get from now on the usual state. It ends all outages of the site.
func (s *Site) Accept() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.visits++; s.past == nil {
		s.past = newPast()
	}
	s.past.Paths, s.past.Homes, s.past.Accepted = pathSet{}, nil, true
	for key, p := range s.past.Places {
		if p.Run.Warns && key != (Part{}) {
			p.LastServed = 0
		}
		p.Refused, p.All, p.Borrowed = 0, 0, false
		p.endRun()
		for i := range p.Voters {
			p.Voters[i].Lessons = 0
		}
	}
}

// Changes returns a number that grows when the Past changes.
func (s *Site) Changes() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.visits
}

// Sites returns the Site of each app. It has no visits unless the app speaks HTTP.
func (a *Apps) Sites() map[string]*Site {
	a.mu.Lock()
	defer a.mu.Unlock()
	all := make(map[string]*Site, len(a.byApp))
	for app, c := range a.byApp {
		all[app] = &c.Site
	}
	return all
}
