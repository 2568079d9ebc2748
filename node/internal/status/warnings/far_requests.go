package warnings

import (
	"fmt"
	"sync"
	"time"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
)

const (
	farWindow      = 30 * time.Second // between two readings of the counters
	farWindows     = 4                // in a row with many far requests, so that a burst causes no advice
	farAdviceLasts = 10 * time.Minute // so that a load near the threshold does not fill the log
	minFarRequests = 5                // in a window
	minFarPercent  = 5                // of the service's requests
	// minFarWait is the wait for slots for each far request. With less, the limit costs nothing that the option could save.
	minFarWait = farMillis * time.Millisecond
)

// farRequests finds the services that the option regional_queues would help. It reads counters that exist anyway.
// The zero value is ready, and it is safe for concurrent use.
type farRequests struct {
	mu     sync.Mutex
	readAt time.Time
	counts map[string]farCount // by service
}

// farCount has the counters of a service at the last reading.
type farCount struct {
	all, far int64   // picks of its backends
	waited   float64 // seconds

	windows    int // in a row with many far requests
	percent    int64
	lastsUntil time.Time
}

func (f *farRequests) advice(v *view) (all []api.Warning) {
	const text = "%s: POP %s sends %d %% of its requests to far regions, and requests wait for slots; --regional-queues shortens that wait, " +
		"but a far write in flight can fail if the regions are cut off; with it, --hard needs no room for the round trip"
	f.mu.Lock()
	defer f.mu.Unlock()
	if v.now.Sub(f.readAt) >= farWindow {
		f.readLocked(v)
	}
	for service, c := range f.counts {
		if v.now.Before(c.lastsUntil) && mayAdviseRegionalQueues(v, service) {
			all = append(all, api.Warning{App: service, Text: fmt.Sprintf(text, service, v.Self, c.percent),
				Command: "edgeproxy service set " + shellescape.Quote(service) + " --regional-queues"})
		}
	}
	return all
}

func mayAdviseRegionalQueues(v *view, service string) bool {
	needsNoAdvice := func(s mesh.Service) bool { return s.RegionalQueues || s.HTTP == mesh.H2C }
	return !hasOption(v.snap, service, needsNoAdvice) && settingAgainstGuests(v) == ""
}

func (f *farRequests) readLocked(v *view) {
	counts := map[string]farCount{}
	roundTrips := v.pops.LeastRoundTrips(v.Pings)
	for service, st := range v.Requests {
		if st.WaitedSeconds == 0 || !mayAdviseRegionalQueues(v, service) {
			continue
		}
		c := farCount{waited: st.WaitedSeconds}
		for _, app := range dispatch.Own(v.snap, service).Apps {
			c.addPicks(v, backendsInUse(v.snap.OfApp(app.Name)), roundTrips)
		}
		if last, ok := f.counts[service]; ok {
			c.compare(last, v.now)
		}
		counts[service] = c
	}
	f.counts, f.readAt = counts, v.now
}

// addPicks adds the picks of one app's backends. They count as far in a region that has a POP, and could take guests.
func (c *farCount) addPicks(v *view, backends []*mesh.Backend, roundTrips map[geo.Region]time.Duration) {
	isClosed := map[geo.Region]bool{v.snap.Self.Region: true}
	for _, b := range backends {
		isClosed[b.Region] = isClosed[b.Region] || refusesGuests(b)
	}
	for _, b := range backends {
		byTier := v.Router.Slots.Get(b.ID).Stats().Picks
		picks := int64(byTier[0] + byTier[1] + byTier[2])
		if c.all += picks; !isClosed[b.Region] && roundTrips[b.Region] > farMillis*time.Millisecond {
			c.far += picks
		}
	}
}

// compare judges the window since the last reading.
func (c *farCount) compare(last farCount, now time.Time) {
	c.percent, c.lastsUntil = last.percent, last.lastsUntil
	all, far := c.all-last.all, c.far-last.far
	if far < minFarRequests || 100*far < minFarPercent*all || c.waited-last.waited < float64(far)*minFarWait.Seconds() {
		return
	}
	if c.windows = last.windows + 1; c.windows >= farWindows {
		c.percent, c.lastsUntil = 100*far/max(all, far), now.Add(farAdviceLasts)
	}
}
