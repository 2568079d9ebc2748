package failures

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// Failure says that most clients of an app have failed at a POP, or that those of a site fare worse than they did.
type Failure struct {
	POP, App       string
	Reason         string // the name of the most frequent outcome
	Served, Failed uint64
	Seconds        int // length of the period in which Served and Failed were counted

	// All but Since are from an outcome.Outage.
	Since        uint32 // Unix time
	Status       int
	Place, Where string // the name of its place, and all places for people

	Last      uint32 // Unix time of the last failure of an outcome.Outage; 0 if unknown
	Detail    string // why clients find no backend, the gRPC status of server errors, or ""; see Cause
	Extent    string // api.Partial or api.Total
	FormerApp string // the failing app, if a change has taken the regular clients off it since; the failure is only a risk then
	target    string // the app whose backends have failed a site, or ""; it is not sent
}

func extent(mostFail bool) string {
	if mostFail {
		return api.Total
	}
	return api.Partial
}

// report holds the client counts that a POP sends to the other POPs.
type report struct {
	lastSeconds, lastMinute uint64             // new clients in the two windows
	failing                 map[string]Failure // by app; without POP and App
	queues                  queues
}

// The topics and formats of notes. Later versions may append to the texts.
const (
	clientsTopic, clientsFormat = "new", "%d %d"
	failingTopic, failingFormat = "fail", "%d %d %d %s %d %d %q %q %q %d %q %q"

	maxFailing   = 32 // apps in a report
	neededValues = 4  // of failingFormat; SetNotes cuts the others off if a path is long
)

func (r report) setNotes(router *route.Router) {
	var clients, failing []reports.Note
	if r.lastMinute > 0 {
		clients = append(clients, reports.Note{Text: fmt.Sprintf(clientsFormat, r.lastSeconds, r.lastMinute)})
	}
	for app, f := range r.failing {
		text := fmt.Sprintf(failingFormat, f.Served, f.Failed, f.Seconds, f.Reason, f.Since, f.Status, f.Place, f.Where, f.Detail, f.Last, f.Extent, f.FormerApp)
		failing = append(failing, reports.Note{App: app, Text: text})
	}
	router.SetNotes(clientsTopic, clients)
	router.SetNotes(failingTopic, failing)
	router.SetNotes(queueTopic, r.queues.notes())
}

// parseReport returns the report in the notes of a peer. It ignores invalid notes.
func parseReport(peer reports.Report) report {
	r := report{failing: map[string]Failure{}, queues: parseQueues(peer.Notes[queueTopic])}
	for _, n := range peer.Notes[clientsTopic] {
		_, _ = fmt.Sscanf(n.Text, clientsFormat, &r.lastSeconds, &r.lastMinute) // invalid numbers stay 0
	}
	for _, n := range peer.Notes[failingTopic] {
		var f Failure
		values, _ := fmt.Sscanf(n.Text, failingFormat, &f.Served, &f.Failed, &f.Seconds, &f.Reason,
			&f.Since, &f.Status, &f.Place, &f.Where, &f.Detail, &f.Last, &f.Extent, &f.FormerApp)
		if values >= neededValues && len(r.failing) < maxFailing {
			r.failing[strings.ToValidUTF8(n.App, "\uFFFD")] = f
		}
	}
	return r
}

// reports returns the current report of each POP, by name.
func (m *Monitor) reports(now time.Time) map[string]report {
	all := map[string]report{m.self: *m.latest.Load()}
	for _, peer := range m.router.Reported(now) {
		all[peer.POP] = parseReport(peer)
	}
	return all
}

// Failing returns the failures of all POPs, sorted by app, reason and POP.
func (m *Monitor) Failing(now time.Time) (all []Failure) {
	for pop, r := range m.reports(now) {
		for app, f := range r.failing {
			f.POP, f.App = pop, app
			all = append(all, f)
		}
	}
	slices.SortFunc(all, func(a, b Failure) int {
		return cmp.Or(cmp.Compare(a.App, b.App), cmp.Compare(a.Reason, b.Reason), cmp.Compare(a.POP, b.POP))
	})
	return all
}

// AddNewClients adds the numbers of new clients to the loads of the POPs. The router's rate, which they have
// already, follows changes sooner, but leaves out clients with affinity.
func (m *Monitor) AddNewClients(pops []api.POPLoad, now time.Time) {
	reports := m.reports(now)
	for i := range pops {
		p, r := &pops[i], reports[pops[i].Node]
		p.Rate, p.LastMinute = max(p.Rate, float64(r.lastSeconds)/shortWindow.Seconds()), r.lastMinute
	}
}
