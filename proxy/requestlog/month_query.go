package requestlog

import (
	"cmp"
	"fmt"
	"maps"
	"net/url"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

const (
	day      = 24 * time.Hour
	maxSteps = 170 // of a series: a week of hours. With their histograms, they must fit into a message between POPs
)

// monthKeys has the values of the parameter "by" that a Month serves.
var monthKeys = map[string]struct {
	step   time.Duration // 0 if it is no series
	period time.Duration // without the parameter "since"
}{
	"minute":  {time.Minute, 59 * time.Minute},
	"hour":    {time.Hour, day},
	"day":     {day, 30 * day},
	"country": {0, 30 * day},
}

// UsesMonth reports whether the query asks for the counts of an app, and not for remembered requests.
func (q *Query) UsesMonth() bool { return monthKeys[q.By].period > 0 }

// ForPeers returns the parameters for the other POPs. It fixes the period, so that all count the same steps.
func (q *Query) ForPeers() url.Values {
	values := maps.Clone(q.Values)
	isLastHour := q.By == "minute" && !q.hasAny("since", "until", "around", "utc_offset")
	if q.UsesMonth() && !isLastHour {
		values.Del("around")
		values.Set("since", q.since.Format(time.RFC3339Nano))
		values.Set("until", q.until.Format(time.RFC3339Nano))
	}
	return values
}

// completeMonth is complete for a query that uses the month. It moves the start back to that of its step.
func (q *Query) completeMonth() error {
	key, oldestMinute := monthKeys[q.By], q.now.Add(-keepMinutes)
	q.since = cmp.Or(q.since, cmp.Or(q.until, q.now).Add(-key.period))
	q.until = cmp.Or(q.until, q.now.Add(time.Minute)) // the clock of another POP may be ahead
	finest := time.Minute
	needsHours := oldestMinute.Sub(q.since.Truncate(time.Minute)) > Around // other POPs parse the query a little later
	if needsHours {
		finest = time.Hour
	}
	q.since = q.startOfStep(q.since, cmp.Or(key.step, finest))
	if key.step > 0 && !q.hasAny("limit") {
		q.limit = MaxLimit
	}
	switch {
	case q.app == "":
		return &mesh.FieldError{Field: "by", Message: q.By + " counts the requests of one app: also give --app"}
	case q.hasAny("id", "host", "path", "backend", "client", "status", "slower", "failed"):
		return &mesh.FieldError{Field: "by", Message: q.By + " counts all requests of an app: give no other filter than a time or a POP"}
	case q.since.After(q.until):
		return &mesh.FieldError{Field: "since", Message: "is in the future"}
	case q.By == "minute" && needsHours:
		return &mesh.FieldError{Field: "by", Message: "minutes are kept for 2 hours: sum up by hour or day"}
	case key.step > 0 && q.until.Sub(q.since) > maxSteps*key.step:
		return &mesh.FieldError{Field: "since", Message: fmt.Sprintf("a result has at most %d %ss: give a shorter time, or 30d by day", maxSteps, q.By)}
	}
	return nil
}

// startOfStep uses one offset of whole hours for the whole period, so days do not follow daylight saving time.
func (q *Query) startOfStep(t time.Time, step time.Duration) time.Time {
	offset := time.Duration(q.utcOffset) * time.Hour
	return t.Add(offset).Truncate(step).Add(-offset).In(time.FixedZone("", int(offset.Seconds())))
}

// search passes the tallies of an app to a search.
func (m *Month) search(self string, s *search) Coverage {
	all, step := new(tally), monthKeys[s.By].step
	c := m.scan(self, func(h heading, rec record) {
		if h.kind == warningKind {
			s.noteForgotten(rec.warning())
		}
		if !s.selects(h) {
			return
		}
		t := rec.tally()
		if all.merge(t); step > 0 {
			t.sum.Key = s.startOfStep(time.Unix(h.start, 0), step).Format(time.RFC3339)
			s.groups.merge(&t.sum)
		}
	})
	if s.By == "country" {
		for _, country := range all.countries {
			s.groups.merge(&Sum{Key: countryKey(country[0]), Count: country[1]})
		}
	}
	c.Since = later(c.Since, s.since)
	s.result.From, s.result.All = c.Since, &all.sum
	return c
}

func (q *Query) selects(h heading) bool {
	start := time.Unix(h.start, 0)
	isFineEnough := h.kind == minuteKind || h.kind == hourKind && q.By != "minute"
	return h.app == q.app && isFineEnough && !start.Before(q.since) && start.Before(q.until)
}
