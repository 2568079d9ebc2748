package outcome

import (
	"regexp"
	"time"
)

const (
	// TroubleTime is the time without a failure after which a Trouble ends.
	TroubleTime = 5 * time.Minute

	failureWeight          = 10 // served requests that make up for one failure
	minTrouble, maxTrouble = 3 * failureWeight, 10 * failureWeight

	maxHostBytes = 100 // so that a command with it fits into a report to other POPs
)

// plainPath matches paths that look like no secret: one or two words in lower case, and a small number.
var plainPath = regexp.MustCompile(`^(/api)?(/v\d)?(/[a-z][a-z_.-]{0,23}){1,2}(/\d{1,3})?/?$`)

// FailedPage is a page that has failed, and that a health check could ask for. The zero value stands for none.
type FailedPage struct {
	Host, Path string // a visitor has chosen these
	HadLogin   bool   // or a cookie; a check has neither, so it may pass
}

// isBetterThan prefers a page that fails without a login, and then a short path.
func (p FailedPage) isBetterThan(other FailedPage) bool {
	if other.Path == "" {
		return true
	} else if p.HadLogin != other.HadLogin {
		return other.HadLogin
	}
	return len(p.Path) < len(other.Path)
}

// Trouble is a period in which a backend fails about a tenth of its requests or more. A stranger can cause one.
type Trouble struct {
	Since time.Time
	Page  FailedPage

	// These are from the last failure, so that a served request need not update them.
	last          time.Time
	score, served uint32
}

// Trouble returns the backend's present trouble, and reports whether that has had several failures.
func (v *Visits) Trouble(now time.Time) (_ Trouble, isSerious bool) {
	t, served := v.trouble.Load(), v.served.Load()
	if t == nil || now.Sub(t.last) > TroubleTime || served-t.served >= t.score {
		return Trouble{Since: now, served: served}, false
	}
	score := t.score - (served - t.served)
	return Trouble{Since: t.Since, Page: t.Page, score: score, served: served}, score >= minTrouble
}

// EndTrouble forgets the requests that have failed.
func (v *Visits) EndTrouble() { v.trouble.Store(nil) }

// AddTrouble counts a request that has failed. Of two concurrent calls one may be lost.
func (v *Visits) AddTrouble(page FailedPage, now time.Time) {
	t, _ := v.Trouble(now)
	t.last, t.score = now, min(t.score+failureWeight, maxTrouble)
	if page.isBetterThan(t.Page) && len(page.Host) <= maxHostBytes && plainPath.MatchString(page.Path) {
		t.Page = page
	}
	v.trouble.Store(&t)
}
