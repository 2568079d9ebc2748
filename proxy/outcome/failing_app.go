package outcome

import "time"

// FailingApp follows whether a change has taken the regular clients off the only app that has failed. No client can
// show then that the failures have ended. The fields are exported for encoding/gob.
type FailingApp struct {
	Name        string
	IsOneOfMany bool   // another app has failed before it, and may still do so
	HasClients  bool   // at the last Update
	LostAt      second // when it lost its clients; 0 if it has not, or if a later client has failed there
}

// AddFailure records that an app has failed a request, which began at the given time.
func (a *FailingApp) AddFailure(name string, began time.Time) {
	isAfterChange := a.LostClients() && began.Unix() > int64(a.LostAt)
	switch {
	case a.Name == "" || isAfterChange:
		*a = FailingApp{Name: name}
	case name != a.Name:
		*a = FailingApp{Name: name, IsOneOfMany: true}
	}
}

// Update records whether the app gets regular clients now. Call it once a second.
func (a *FailingApp) Update(hasClients bool, now time.Time) {
	switch {
	case hasClients:
		a.LostAt = 0
	case a.HasClients:
		a.LostAt = second(now.Unix())
	}
	a.HasClients = hasClients
}

// LostClients reports whether the app has lost its regular clients since its last failure, and no other app has failed.
func (a FailingApp) LostClients() bool { return a.LostAt != 0 && !a.IsOneOfMany }

// UpdateFailingApps updates the FailingApp of each outage, for the next Judge. hasClients reports whether the site
// sends regular clients to an app.
func (s *Site) UpdateFailingApps(hasClients func(app string) bool, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.past.Places {
		if a := &p.Run.FailingApp; p.Run.Warns {
			before := *a
			a.Update(hasClients(a.Name), now)
			if *a != before {
				s.visits++ // the past must be saved
			}
		}
	}
}
