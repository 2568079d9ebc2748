package failures

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/proxy"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

const (
	queueTopic, queueFormat = "queue", "%d %d"

	maxQueues = 32 // apps in a report; those with the longest queues come first
)

// queues has the waiting requests of one POP, by app.
type queues map[string]queue

// queue counts the requests that wait for a slot. A guest counts at its own POP as away, and at its home as queued.
type queue struct{ queued, away uint32 }

func (q queue) length() int64 { return int64(q.queued) + int64(q.away) }

func queuesOf(requests map[string]proxy.RequestStats) queues {
	all := queues{}
	for app, st := range requests {
		if st.Waiting > 0 || st.AwaitingHomes > 0 {
			all[app] = queue{uint32(st.Waiting), uint32(st.AwaitingHomes)}
		}
	}
	return all
}

func (qs queues) notes() (notes []reports.Note) {
	apps := slices.SortedFunc(maps.Keys(qs), func(a, b string) int {
		return cmp.Or(cmp.Compare(qs[b].length(), qs[a].length()), cmp.Compare(a, b))
	})
	for _, app := range apps[:min(len(apps), maxQueues)] {
		notes = append(notes, reports.Note{App: app, Text: fmt.Sprintf(queueFormat, qs[app].queued, qs[app].away)})
	}
	return notes
}

// parseQueues ignores invalid notes.
func parseQueues(notes []reports.Note) queues {
	all := queues{}
	for _, n := range notes[:min(len(notes), maxQueues)] {
		var q queue
		if _, err := fmt.Sscanf(n.Text, queueFormat, &q.queued, &q.away); err == nil {
			all[n.App] = q
		}
	}
	return all
}

// QueuedAtPeers returns the number of requests in the other POPs' queues for an app.
func (m *Monitor) QueuedAtPeers(app string, now time.Time) (sum int64) {
	for _, notes := range m.router.PeerNotes(queueTopic, now) {
		sum += int64(parseQueues(notes)[app].queued)
	}
	return sum
}

// AddWaiting adds the number of waiting requests to the load of each POP that reports it.
func (m *Monitor) AddWaiting(pops []api.POPLoad, now time.Time) {
	reports := m.reports(now)
	for i := range pops {
		name := pops[i].Node
		if r, isCurrent := reports[name]; isCurrent {
			pops[i].Waiting = new(r.queues.length())
		}
	}
}

func (qs queues) length() (sum int64) {
	for _, q := range qs {
		sum += q.length()
	}
	return sum
}
