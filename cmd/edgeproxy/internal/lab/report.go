package lab

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
)

// Report has the observations of a lab.
type Report struct {
	Seconds     float64     `json:"seconds"`
	Up          float64     `json:"up_ms"` // time from the start until the first client was served
	Seed        uint64      `json:"seed"`
	Interrupted bool        `json:"interrupted"`
	Connections int         `json:"connections"` // sessions that were served
	Failed      int         `json:"failed"`
	Broke       int         `json:"broke"`          // sessions whose backend was killed
	Added       Quantiles   `json:"added_ms"`       // time that the proxy adds to connect and echo, compared with a direct connection to the backend
	Propagation Quantiles   `json:"propagation_ms"` // time from a SQL statement on one POP until another POP routes by it
	FirstByte   Quantiles   `json:"first_byte_ms"`  // time from the connect until the first byte of the backend
	POPs        []POP       `json:"pops"`
	Backends    []Backend   `json:"backends"`
	Clients     []Client    `json:"clients"` // by country
	Faults      []Fault     `json:"faults"`
	NotPlayed   []string    `json:"not_played"` // parts of the default script, with the reason
	Invariants  []Invariant `json:"invariants"`

	// These are only for Table. The backends of break and rush have clients of their own, which the
	// totals above do not count.
	webBackends     []Backend
	visits          map[flow]int
	tickets         *Backend // nil before the first rush
	pageURL, dbPath string   // empty in the last report, because the POPs are gone
}

// flow stands for the clients of one region at one backend.
type flow struct{ region, backend string }

// POP is the part of a report about one POP.
type POP struct {
	Name        string `json:"name"`
	Region      string `json:"region"`
	Connections int    `json:"connections"` // that it served
	Cut         bool   `json:"cut"`         // cut off from the other POPs now
}

// Backend is the part of a report about one backend.
type Backend struct {
	ID          string `json:"id"`
	Region      string `json:"region"`
	State       string `json:"state"` // as the first POP that is not cut off sees it, or "dead"
	Weight      int64  `json:"weight"`
	Connections int    `json:"connections"` // that it served
	Load        int64  `json:"load"`        // open connections through all POPs, counted by the backend
	Peak        int    `json:"peak"`        // highest number of open connections, counted by the backend
	HardLimit   int64  `json:"hard_limit"`
}

// Client shows which backends served the clients of one country.
type Client struct {
	Country     string         `json:"country"`
	Name        string         `json:"name"`
	Region      string         `json:"region"`
	Connections int            `json:"connections"`
	Backends    map[string]int `json:"backends"`
}

// OK reports whether every invariant held.
func (r *Report) OK() bool {
	return !slices.ContainsFunc(r.Invariants, func(i Invariant) bool { return !i.OK })
}

// report returns a report about everything until now.
func (r *labRun) report() *Report {
	out := &Report{
		Seconds: seconds(time.Since(r.start)), Seed: r.cfg.Seed, Interrupted: r.interrupted, NotPlayed: append([]string{}, r.notPlayed...),
		POPs: []POP{}, Backends: []Backend{}, Clients: []Client{}, Faults: []Fault{},
	}
	faults, invariants := r.scenario.results()
	out.Faults = append(out.Faults, faults...)
	var writes int
	var writeErr error
	out.Added, out.Propagation, writes, writeErr = r.probe.results()
	r.addBackends(out)
	r.addCounts(out)
	hasWrites := writes > 0 || r.interrupted // a lab that is interrupted early may have none
	out.Invariants = append(out.Invariants, newInvariant(hasWrites && writeErr == nil || len(out.POPs) == 1, "every write reached every POP that was not cut off",
		"%d writes%s", writes, errorSuffix(writeErr)))
	out.Invariants = append(out.Invariants, r.testbed.website.invariant(r.interrupted))
	out.Invariants = append(out.Invariants, invariants...)
	return out
}

// addBackends adds the backends and the POPs to a report. The backends count their load themselves, because in a
// partition no POP knows all connections.
func (r *labRun) addBackends(out *Report) {
	shown := r.testbed.shownPOP()
	describe := func(b *backend) Backend {
		current := shown.backend(context.Background(), b.id)
		return Backend{ID: b.id, Region: string(b.region), State: current.State, Weight: current.Weight,
			Load: int64(b.open()), Peak: b.peak(), HardLimit: r.testbed.written.value(b.id, "hard_limit")}
	}
	for _, b := range r.testbed.allBackends() {
		row := describe(b)
		if !b.alive() {
			row.State = "dead"
		}
		out.Backends = append(out.Backends, row)
	}
	for _, b := range r.testbed.website.backends {
		out.webBackends = append(out.webBackends, describe(b.backend))
	}
	out.visits = r.testbed.website.allVisits()
	if b := r.testbed.tickets.Load(); b != nil {
		out.tickets = new(describe(b))
	}
	slices.SortStableFunc(out.Backends, func(a, b Backend) int { return cmp.Compare(regionOrder(a.Region), regionOrder(b.Region)) })
	for _, p := range r.testbed.allPOPs() {
		out.POPs = append(out.POPs, POP{Name: p.name, Region: string(p.region), Cut: r.testbed.network.isCut(p.name)})
	}
}

// regionOrder returns the sort order of a region: the regions of the POPs come first.
func regionOrder(region string) int {
	if i := slices.Index(regions, geo.Region(region)); i >= 0 {
		return i
	}
	return len(regions)
}

// addCounts adds the numbers of connections to a report, and the invariants that hold for all
// clients.
func (r *labRun) addCounts(out *Report) {
	s := r.stats
	s.mu.Lock()
	defer s.mu.Unlock()
	out.Connections, out.Failed, out.Broke, out.FirstByte = s.served, s.failed, s.backendDied, s.firstBytes.quantiles()
	if s.served > 0 {
		out.Up = float64(s.firstServedAt.Sub(r.start).Microseconds()) / 1000
	}
	for i := range out.POPs {
		out.POPs[i].Connections = s.pops[out.POPs[i].Name]
	}
	var overLimit []string
	for i := range out.Backends {
		b := &out.Backends[i]
		b.Connections = s.backends[b.ID]
		if int64(b.Peak) > b.HardLimit {
			overLimit = append(overLimit, fmt.Sprintf("%s had %d connections, limit %d", b.ID, b.Peak, b.HardLimit))
		}
	}
	for _, country := range slices.Sorted(maps.Keys(s.clients)) {
		p, _ := r.table.Place(country)
		c := Client{Country: country, Name: r.table.Name(country), Region: string(p.Region), Backends: maps.Clone(s.clients[country])}
		for _, n := range c.Backends {
			c.Connections += n
		}
		out.Clients = append(out.Clients, c)
	}
	slices.SortStableFunc(out.Clients, func(a, b Client) int { return cmp.Compare(regionOrder(a.Region), regionOrder(b.Region)) })
	wrongRegion := ""
	if s.wrongRegion > 0 {
		wrongRegion = ", the last one from " + s.lastWrongRegion
	}
	out.Invariants = []Invariant{
		newInvariant(len(s.clients) == len(s.countries) && s.served > 0, "clients of every country were served", "%d of %d countries", len(s.clients), len(s.countries)),
		newInvariant(s.failed == 0, "no connection failed and every echo came back intact", "%d failed%s; %d broke because their backend was killed", s.failed, errorSuffix(s.lastFailure), s.backendDied),
		newInvariant(s.wrongRegion == 0, "every client went to its own region, else to its POP's, else to another", "%d of %d did not%s", s.wrongRegion, s.served, wrongRegion),
		newInvariant(len(overLimit) == 0, "no backend had more connections than its hard limit", "%s", cmp.Or(strings.Join(overLimit, ", "), "counted by the backends")),
	}
}

func newInvariant(ok bool, name, format string, args ...any) Invariant {
	return Invariant{name, ok, fmt.Sprintf(format, args...)}
}

// errorSuffix returns ": " and the error, or "" if err is nil.
func errorSuffix(err error) string {
	if err == nil {
		return ""
	}
	return ": " + err.Error()
}
