package outlier

import (
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/outcome"
)

// Saved is an ejection as a process passes it to its successor. Other versions read its JSON.
type Saved struct {
	Backend string    `json:"backend"`
	Witness string    `json:"witness"`
	Outcome string    `json:"outcome"` // its name, because the numbers differ between versions
	Status  int       `json:"status,omitempty"`
	Path    string    `json:"path,omitempty"`
	Since   time.Time `json:"since"`
}

// Save returns the present ejections.
func (t *Tracker) Save() (all []Saved) {
	for _, e := range t.Ejections() {
		if e.slot.IsOutlier() {
			all = append(all, Saved{e.Backend.ID, e.Witness, e.Reason.Outcome.String(), e.Reason.Status, e.Reason.Path, e.Since})
		}
	}
	return all
}

// Inherit continues the ejections of the process before an upgrade, as far as they are still allowed.
func (t *Tracker) Inherit(all []Saved, now time.Time) {
	known := []outcome.Outcome{outcome.ServerError, outcome.Timeout, outcome.Closed}
	for _, s := range all {
		i := slices.IndexFunc(known, func(o outcome.Outcome) bool { return o.String() == s.Outcome })
		if b, exists := t.router.Snapshot().Backend(s.Backend); exists && i >= 0 {
			t.Restore(b, Reason{known[i], s.Status, s.Path}, s.Witness, s.Since, now)
		}
	}
}
