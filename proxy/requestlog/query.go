package requestlog

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/mesh"
)

const (
	MaxLimit     = 1000 // requests or sums in a result
	defaultLimit = 50
	maxParameter = 256             // bytes
	Around       = 3 * time.Minute // before and after the time in the parameter "around"
)

// Query selects requests, and says how they are summed up.
type Query struct {
	Values url.Values // that it was parsed from; each POP parses them again, so that "1h" is by its own clock
	POP    string     // "": all
	By     string     // "": a list of requests

	id, app, host, path, backend string
	ownApp                       string // like app, but without the requests that its routes send to other apps
	now, since, until, around    time.Time
	status                       [2]int // lowest and highest
	client                       netip.Prefix
	slower                       Millis
	failed, slowestFirst, fold   bool
	utcOffset                    int // hours
	limit                        int
}

var (
	idPattern     = regexp.MustCompile(`^[0-9a-f]{8,32}$`)
	statusPattern = regexp.MustCompile(`^[1-9](\d\d|xx)$`)
)

// parameters has a parser for each URL parameter. Its error names the valid values.
var parameters = map[string]func(q *Query, text string) error{
	"app":     func(q *Query, text string) error { q.app = text[:min(len(text), maxName)]; return nil },
	"backend": func(q *Query, text string) error { q.backend = text[:min(len(text), maxName)]; return nil },
	"host":    func(q *Query, text string) error { q.host = Escape(text); return nil },
	"pop":     func(q *Query, text string) error { q.POP = text; return nil },
	"since":   func(q *Query, text string) error { return ParseTime(&q.since, text, q.now) },
	"until":   func(q *Query, text string) error { return ParseTime(&q.until, text, q.now) },
	"around":  func(q *Query, text string) error { return ParseTime(&q.around, text, q.now) },
	"own_app": func(q *Query, text string) error {
		q.ownApp = text
		return expect(len(text) < maxName, fmt.Sprintf("an app of less than %d bytes, which a request keeps whole", maxName))
	},
	"id": func(q *Query, text string) error {
		q.id = strings.ToLower(text)
		return expect(idPattern.MatchString(q.id), "a request ID: 32 hexadecimal digits, or at least the first 8")
	},
	"path": func(q *Query, text string) error {
		q.path = Escape(text)
		return expect(text[0] == '/' && !strings.Contains(text, "?"), "the start of a path, such as /api; queries are not kept")
	},
	"status": func(q *Query, text string) error {
		text = strings.ToLower(text)
		q.status[0], _ = strconv.Atoi(strings.ReplaceAll(text, "x", "0"))
		q.status[1], _ = strconv.Atoi(strings.ReplaceAll(text, "x", "9"))
		return expect(statusPattern.MatchString(text), "a status such as 502, or a class such as 5xx")
	},
	"client": func(q *Query, text string) error {
		clients, _ := mesh.ParseClients(text)
		q.client = clients.Network
		return expect(q.client.IsValid(), "an IP address, or a network such as 203.0.113.0/24")
	},
	"slower": func(q *Query, text string) error {
		d, err := human.ParseDuration(text)
		q.slower = ToMillis(d)
		return expect(err == nil && d >= 0, "a duration such as 500ms or 2s")
	},
	"failed": func(q *Query, text string) error {
		q.failed = true
		return expect(text == "true", "true; omit the parameter for all requests")
	},
	"by": func(q *Query, text string) error {
		q.By = text
		return expect(groupKeys[text] != nil || q.UsesMonth(), "one of path, status, client, backend, minute, hour, day or country")
	},
	"fold": func(q *Query, text string) error {
		q.fold = true
		return expect(text == "true", "true; omit the parameter for the real paths")
	},
	"utc_offset": func(q *Query, text string) (err error) {
		q.utcOffset, err = strconv.Atoi(text)
		return expect(err == nil && -12 <= q.utcOffset && q.utcOffset <= 14, "a number of hours from -12 to 14")
	},
	"sort": func(q *Query, text string) error {
		q.slowestFirst = true
		return expect(text == "slowest", "slowest, the only value")
	},
	"limit": func(q *Query, text string) error {
		q.limit, _ = strconv.Atoi(text)
		return expect(q.limit > 0 && q.limit <= MaxLimit, fmt.Sprint("a number from 1 to ", MaxLimit))
	},
}

func expect(valid bool, what string) error {
	if valid {
		return nil
	}
	return errors.New(what)
}

// ParseTime reads a time in RFC 3339, or a duration before now, into to.
func ParseTime(to *time.Time, text string, now time.Time) (err error) {
	if d, err := human.ParseDuration(text); err == nil && d >= 0 {
		*to = now.Add(-d)
		return nil
	}
	*to, err = time.Parse(time.RFC3339, text)
	return expect(err == nil, "a time such as 2026-12-20T14:03:00Z, or a duration before now such as 1h")
}

// ParseQuery reads URL parameters. Empty ones count as missing. The error is a *mesh.FieldError.
func ParseQuery(values url.Values, now time.Time) (*Query, error) {
	q := &Query{Values: values, now: now, status: [2]int{0, 999}, limit: defaultLimit}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if err := q.set(name, values[name]); err != nil {
			return nil, &mesh.FieldError{Field: name, Message: err.Error()}
		}
	}
	return q, q.complete()
}

func (q *Query) set(name string, texts []string) error {
	switch parse := parameters[name]; {
	case parse == nil:
		return errors.New("unknown parameter in the URL; allowed parameters: " + strings.Join(slices.Sorted(maps.Keys(parameters)), ", "))
	case len(texts) != 1 || len(texts[0]) > maxParameter:
		return fmt.Errorf("give one value of at most %d bytes", maxParameter)
	case texts[0] != "":
		if expected := parse(q, texts[0]); expected != nil {
			return fmt.Errorf("%+.80q is not %w", texts[0], expected)
		}
	}
	return nil
}

// complete checks the parameters against each other, and sets those that follow from others.
func (q *Query) complete() error {
	switch {
	case q.fold && q.By != "path":
		return &mesh.FieldError{Field: "fold", Message: "is only for sums by path"}
	case q.hasAny("utc_offset") && !q.UsesMonth():
		return &mesh.FieldError{Field: "utc_offset", Message: "is only for sums by time"}
	case q.hasAny("around") && q.hasAny("since", "until"):
		return &mesh.FieldError{Field: "around", Message: "cannot be combined with since or until"}
	case q.hasAny("until") && q.until.Before(q.since):
		return &mesh.FieldError{Field: "until", Message: "is before the time of since"}
	case q.hasAny("around"):
		q.since, q.until = q.around.Add(-Around), q.around.Add(Around)
	}
	if q.UsesMonth() {
		return q.completeMonth()
	}
	return nil
}

func (q *Query) hasAny(names ...string) bool {
	return slices.ContainsFunc(names, func(name string) bool { return q.Values.Get(name) != "" })
}

// IsPersonal reports whether the result can reveal a path, a host or the address of a client. A count does so if
// the query selects by one of them.
func (q *Query) IsPersonal() bool {
	return q.By != "status" && q.By != "backend" && !q.UsesMonth() || q.hasAny("id", "host", "path", "client")
}

// SelectsStored reports whether the query selects only requests that are stored.
func (q *Query) SelectsStored() bool { return q.failed || q.status[0] >= 500 || q.slower >= Slow }

// matches reports whether the query selects a request. The time selects those that were in flight during it.
func (q *Query) matches(r *Request) bool {
	return strings.HasPrefix(r.ID, q.id) && (r.Failed || !q.failed) && r.Took >= q.slower &&
		q.status[0] <= r.Status && r.Status <= q.status[1] &&
		!r.end().Before(q.since) && (q.until.IsZero() || !r.Time.After(q.until)) &&
		(q.app == "" || q.app == r.App || q.app == r.Site) && q.matchesOwnApp(r) && q.matchesPath(r.Path) &&
		(q.host == "" || isHost(r.Host, q.host)) && (!q.client.IsValid() || q.client.Contains(r.Client)) &&
		(q.backend == "" || r.hasTried(q.backend))
}

// matchesOwnApp also leaves out the requests that began before since, because an earlier release has got those.
func (q *Query) matchesOwnApp(r *Request) bool {
	return q.ownApp == "" || q.ownApp == r.App && !r.Time.Before(q.since)
}

// hasTried reports whether the request was sent to a backend, or to one of its replicas.
func (r *Request) hasTried(backend string) bool {
	return mesh.SelectsID(backend, r.Backend) || slices.ContainsFunc(r.GivenUp, func(t Try) bool { return mesh.SelectsID(backend, t.Backend) })
}

// isHost reports whether a header Host has this name, with or without a port.
func isHost(header, name string) bool {
	n := min(len(header), len(name))
	return strings.EqualFold(header[:n], name) && (len(header) == n || header[n] == ':')
}

// compare orders requests by their claim to a place in the result, the best first.
func (q *Query) compare(a, b *Request) int {
	switch {
	case q.slowestFirst:
		return cmp.Compare(b.Took, a.Took)
	case !q.around.IsZero():
		return cmp.Compare(a.Time.Sub(q.around).Abs(), b.Time.Sub(q.around).Abs())
	}
	return b.Time.Compare(a.Time)
}

// groupKeys has the key of a request for each value of the parameter "by", except the monthKeys.
var groupKeys = map[string]func(*Request) string{
	"path":    func(r *Request) string { return r.Path },
	"status":  func(r *Request) string { return strconv.Itoa(r.Status) },
	"backend": func(r *Request) string { return r.Backend },
	"client": func(r *Request) string {
		if network, err := r.Client.Prefix(64); err == nil { // IPv6
			return network.String()
		}
		return r.Client.String()
	},
}
