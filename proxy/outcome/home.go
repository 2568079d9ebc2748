package outcome

import (
	"maps"
	"time"
)

// Home describes the last visit for which a backend of an app has served a site's home page.
// It is saved with the site's past.
type Home struct {
	Host   string
	Served time.Time
	Took   time.Duration // until the header of the response
	Check  HomeCheck

	OnlyRedirects bool // no visitor has got the page itself

	// When a visitor of the app last got a server error: for a page that was served before, and after a long wait.
	KnownPageFailed, FailedLate time.Time
}

// HomeCheck is the state of the POP's own requests for a home page. It is zero while none are needed.
type HomeCheck struct {
	Since  time.Time // when the first visitor failed
	Rounds uint64    // that have not passed
	Failed uint64    // those of Rounds that count towards an outage
	Reason string    // of the last of these, for Cause
	Status int       // with the reason ByApp
}

func (p *past) setHome(app string, home Home) {
	if p.Homes == nil {
		p.Homes = map[string]Home{}
	}
	p.Homes[app] = home
}

// IsRedirect reports whether a status is 3xx, other than 304.
func IsRedirect(status int) bool { return status/100 == 3 && status != notModified }

// addHome records that a visitor has got the home page. A redirect ends no checks, because its target may fail.
func (p *past) addHome(v *Visit) {
	home, isKnown := p.Homes[v.App]
	if isRedirect := IsRedirect(v.Status); !isRedirect || !isKnown {
		home = Home{Served: v.Time.Add(v.Took), OnlyRedirects: isRedirect}
	}
	home.Host, home.Took = v.Host, v.Took
	p.setHome(v.App, home)
}

// addFailure records a visit with the grade Broken in the home page of its app, if that has one.
func (p *past) addFailure(v *Visit, isKnownPage bool) {
	home, isKnown := p.Homes[v.App]
	if !isKnown {
		return
	}
	if isKnownPage {
		home.KnownPageFailed = v.Time.Add(v.Took)
	}
	if v.Took >= minWait {
		home.FailedLate = v.Time.Add(v.Took)
	}
	p.Homes[v.App] = home
}

// Home returns the home page of one app of the site. It is zero if no visitor has got it.
func (s *Site) Home(app string) Home {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.past == nil {
		return Home{}
	}
	return s.past.Homes[app]
}

// Homes returns the site's home pages by app. There are several if routes send its hosts to different apps.
func (s *Site) Homes() map[string]Home {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.past == nil {
		return nil
	}
	return maps.Clone(s.past.Homes)
}

// UpdateHome stores the changed Check of a result of Homes, unless a visitor has got the page since.
func (s *Site) UpdateHome(app string, home Home) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if stored := s.past.Homes[app]; stored.Served.Equal(home.Served) {
		stored.Check = home.Check
		s.past.setHome(app, stored)
		s.visits++
	}
}

// ForgetHome removes a result of Homes.
func (s *Site) ForgetHome(app string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.past.Homes, app)
	s.visits++
}

// ForgetOutage ends the runs of failures that an outage of an app explains. Older runs stay, and so do refusals.
func (s *Site) ForgetOutage(app string, began time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.past == nil {
		return
	}
	for _, p := range s.past.Places {
		r := &p.Run
		isHard := r.Symptom.Status >= 500 || r.Symptom.Outcome == NoData
		if isHard && r.Symptom.App == app && int64(r.Since) >= began.Unix() {
			*r = run{}
			s.visits++
		}
	}
}
