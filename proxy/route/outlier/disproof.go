package outlier

import (
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

const (
	// VisitEvery is the time after which an outlier gets a visitor's request, since it may fail only those of the POP.
	// It leaves half a minute for a visitor to come, so that such an ejection ends within five minutes.
	VisitEvery = 270 * time.Second

	// HomeWait is how long a visit that is due waits for GET /. Then another request will do.
	HomeWait = 20 * time.Second

	// maxOwnVisits is the number of clients with their own schedule. Each may cost a failed request in VisitEvery.
	maxOwnVisits = 4
)

// testVisits schedules the visits of one outlier. A client that has failed there may do so on purpose. So it gets its
// own schedule, and cannot use up the visits of the others. Times count from the start of the ejection.
type testVisits struct {
	mu       sync.Mutex
	clients  []lastVisit   // the latest that have failed, at first the one that started the comparison
	sharedAt time.Duration // of the last visit of any other client
}

type lastVisit struct {
	client netip.Addr
	at     time.Duration
}

// take records a visit and returns true, if the last one on the client's schedule was at least gap ago.
func (v *testVisits) take(client netip.Addr, now, gap time.Duration) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	last := &v.sharedAt
	i := slices.IndexFunc(v.clients, func(l lastVisit) bool { return l.client == client })
	if i >= 0 {
		last = &v.clients[i].at
	}
	if now-*last < gap {
		return false
	}
	if *last = now; i < 0 { // a success ends the ejection, so the client can count as failed
		v.clients = append(v.clients, lastVisit{client, now})
		v.clients = v.clients[max(0, len(v.clients)-maxOwnVisits):]
	}
	return true
}

// TakeVisit returns an outlier of the app that should get this client's request, or nil. If it serves the request,
// call Disprove. isSecondBest means that the app has a home page, and the request is for another one.
func (t *Tracker) TakeVisit(app string, client netip.Addr, isSecondBest bool, now time.Time) *Ejection {
	gap := VisitEvery
	if isSecondBest {
		gap += HomeWait
	}
	for _, e := range t.Ejections() {
		if e.Backend.App == app && e.visits.take(affinity.KeyOf("", client).Client, now.Sub(e.Since), gap) {
			return e
		}
	}
	return nil
}

// Disprove readmits an outlier that has served a visitor. gotHome means that it has served / without a redirect.
func (t *Tracker) Disprove(e *Ejection, gotHome bool, now time.Time) {
	e.gotHome.Store(gotHome)
	e.disproved.Store(true)
	t.Readmit(e, now)
}
