package requestlog

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

// maxGroups is the number of keys that one POP sums up. Further ones count only in Result.All.
const maxGroups = 10000

// Result is the answer of one POP, or of all.
type Result struct {
	Total    int64     `json:"total"`              // requests that match, also those that are not listed
	Requests []Request `json:"requests,omitempty"` // the latest first, unless the slowest were asked for
	Sums     []Sum     `json:"sums,omitempty"`     // the largest first, the slowest, or times in their order
	All      *Sum      `json:"all,omitempty"`      // with sums: of all requests that match

	From   time.Time  `json:"from"` // the time that the result covers
	To     time.Time  `json:"to"`
	POPs   []Coverage `json:"pops"`             // that have answered
	Silent []string   `json:"silent,omitempty"` // POPs that did not answer

	// Forgotten has the POPs whose counts are missing from sums by time or country, and when they were forgotten.
	Forgotten map[string]time.Time `json:"forgotten,omitempty"`
}

// Coverage is the time for which one POP remembers requests.
type Coverage struct {
	POP   string    `json:"pop"`
	Since time.Time `json:"complete_since"`  // of earlier requests it has only failed and slow ones, and of a flood a sample
	Off   bool      `json:"off,omitempty"`   // its setting keeps no requests
	Fault string    `json:"fault,omitempty"` // why it cannot read its stored requests
}

// search is one run of a query at one POP.
type search struct {
	Query
	result Result
	groups groups
	others Sum
	worst  *Request // of a full list
}

// Search returns the part of the POP self in the result of a query. One search runs at a time. The error is that of ctx.
func (l *Log) Search(ctx context.Context, self string, q *Query) (Result, error) {
	s, c := &search{Query: *q, groups: groups{}}, Coverage{POP: self}
	if q.UsesMonth() {
		return s.finish(l.Month.search(self, s)), nil
	}
	select {
	case l.searching <- struct{}{}:
		defer func() { <-l.searching }()
	case <-ctx.Done():
		return Result{}, ctx.Err()
	}
	if c.Off = l.keeps() == 0; !c.Off {
		l.scan(s, &c)
	}
	return s.finish(c), nil
}

// scan passes the remembered requests to a search. Sums leave the stored requests out, unless the query
// selects no others: errors would count for days, and other requests only for as long as the ring lasts.
func (l *Log) scan(s *search, c *Coverage) {
	s.since = later(s.since, s.now.Add(-l.keeps()))
	withStored, seen := s.By == "" || s.SelectsStored(), map[string]bool{}
	visit := func(rec record, r *Request) {
		if !s.matches(r) || r.isStored() && seen[r.ID] {
			return
		}
		s.take(rec, r)
	}
	if withStored {
		err := l.scanStored(func(rec record, r *Request) {
			if visit(rec, r); s.matches(r) {
				seen[strings.Clone(r.ID)] = true
			}
		})
		if err != nil {
			c.Fault = err.Error()
		}
	}
	for block := range l.ring.copies(s.since) {
		for rec, r := range records(block) {
			visit(rec, r)
		}
	}
	_, c.Since = l.ring.state()
	if s.result.From = s.since; !withStored {
		s.result.From = later(s.since, c.Since)
	}
}

// scanStored visits the failed and slow requests. One that is being saved can come twice.
func (l *Log) scanStored(visit func(record, *Request)) error {
	path, unsaved, queued := l.pending()
	for _, b := range [][]byte{queued, unsaved} {
		for rec, r := range records(b) {
			visit(rec, r)
		}
	}
	return path.scan(visit)
}

// take adds a request that matches. Its texts are valid only during the call.
func (s *search) take(rec record, r *Request) {
	s.result.Total++
	if s.By != "" {
		s.sum(r)
	} else if s.worst == nil || s.compare(r, s.worst) < 0 {
		s.list(rec)
	}
}

func (s *search) sum(r *Request) {
	if s.result.All == nil {
		s.result.All = new(Sum)
	}
	s.result.All.add(r)
	s.group(s.keyOf(groupKeys[s.By](r))).add(r)
	for i, try := range r.GivenUp {
		if s.By == "backend" && r.hasFailedAt(i) {
			s.group(try.Backend).FailedAttempts++
			s.result.All.FailedAttempts++
		}
	}
}

// group returns the sum of a key. Beyond maxGroups it returns one that is not in the result.
func (s *search) group(key string) *Sum {
	if s.groups[key] == nil && len(s.groups) < maxGroups {
		key = strings.Clone(key)
		s.groups[key] = &Sum{Key: key}
	}
	return cmp.Or(s.groups[key], &s.others)
}

func (s *search) list(rec record) {
	var r Request
	slices.Clone(rec).decode(&r)
	if s.result.Requests = append(s.result.Requests, r); len(s.result.Requests) >= s.limit+MaxLimit/4 {
		s.result.Requests = s.best(s.result.Requests)
		s.worst = new(s.result.Requests[s.limit-1])
	}
}

// finish returns the result, with more sums than the limit: a key that is rare here may be frequent at other POPs.
// A key that is not among the MaxLimit best of each POP is still undercounted.
func (s *search) finish(c Coverage) Result {
	res := s.result
	res.Requests, res.Sums = s.best(res.Requests), s.bestSums(s.groups, MaxLimit)
	for i := range res.Requests {
		r := &res.Requests[i]
		if r.POP = c.POP; r.Cause == "" && r.Status >= 500 {
			r.Cause = fmt.Sprintf("the response has the status %d", r.Status)
			if r.Backend != "" {
				r.Cause = fmt.Sprintf("the app itself answered with the status %d", r.Status)
			}
		}
	}
	if res.To = s.now; !s.until.IsZero() && s.until.Before(s.now) {
		res.To = s.until
	}
	if res.From.IsZero() || res.From.After(res.To) {
		res.From = res.To
	}
	c.Since = c.Since.UTC()
	res.From, res.To, res.POPs = res.From.UTC(), res.To.UTC(), []Coverage{c}
	return res
}

// best returns the requests that get a place in the result.
func (q *Query) best(all []Request) []Request {
	slices.SortFunc(all, func(a, b Request) int { return q.compare(&a, &b) })
	return all[:min(len(all), q.limit)]
}

func (q *Query) bestSums(g groups, limit int) (best []Sum) {
	all := make([]*Sum, 0, len(g))
	for _, s := range g {
		s.setPercentiles()
		all = append(all, s)
	}
	slices.SortFunc(all, q.compareSums)
	for _, s := range all[:min(len(all), limit)] {
		best = append(best, *s)
	}
	return best
}

func (q *Query) compareSums(a, b *Sum) int {
	switch byKey := strings.Compare(a.Key, b.Key); {
	case q.slowestFirst:
		return cmp.Or(cmp.Compare(b.P95, a.P95), byKey)
	case monthKeys[q.By].step > 0:
		return byKey
	default:
		return cmp.Or(cmp.Compare(b.Count, a.Count), byKey)
	}
}

// Halve drops the second half of the lists, for a result that is too large to send.
func (r *Result) Halve() {
	r.Requests, r.Sums = r.Requests[:len(r.Requests)/2], r.Sums[:len(r.Sums)/2]
}

// Merge returns the result of a query, given the parts of the POPs.
func Merge(q *Query, parts []Result) Result {
	res, g, all := Result{POPs: []Coverage{}}, groups{}, new(Sum)
	for _, part := range parts {
		res.add(part)
		all.merge(cmp.Or(part.All, new(Sum)))
		for _, s := range part.Sums {
			g.merge(&s)
		}
	}
	res.mergeForgotten(parts)
	slices.SortFunc(res.POPs, func(a, b Coverage) int { return strings.Compare(a.POP, b.POP) })
	if res.Requests = q.best(res.Requests); !q.slowestFirst {
		slices.SortFunc(res.Requests, func(a, b Request) int { return b.Time.Compare(a.Time) })
	}
	if q.By != "" {
		res.setSums(q.bestSums(g, q.limit), all)
	}
	return res
}

func (r *Result) add(part Result) {
	if r.From.IsZero() || part.From.Before(r.From) {
		r.From = part.From
	}
	r.Total, r.To = r.Total+part.Total, later(r.To, part.To)
	r.Requests, r.POPs = append(r.Requests, part.Requests...), append(r.POPs, part.POPs...)
}

// setSums sets the final sums, which have no histograms.
func (r *Result) setSums(sums []Sum, all *Sum) {
	all.setPercentiles()
	r.Sums, r.All, r.Total, all.Times = sums, all, all.Count, nil
	for i := range sums {
		sums[i].Times = nil
	}
}
