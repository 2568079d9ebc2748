package cache

import (
	"cmp"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
)

// Limits. docs/reference/cache.md states them.
const (
	MaxBody      = 4 << 20
	maxForms     = 8 // of one URL
	maxStay      = 24 * time.Hour
	defaultGrace = time.Hour // for which an expired answer replaces a failure, if it has no stale-if-error
)

// Reason explains why the cache does not keep an answer. The empty Reason means that it does. The text is sent to
// clients in the header Cache-Status.
type Reason string

const (
	Unmarked    Reason = "Cache-Control has neither s-maxage, nor public with max-age"
	Personal    Reason = "the request may have a login"
	Partial     Reason = "it is a range or a 304"
	BadStatus   Reason = "its status is never kept"
	SetsCookie  Reason = "it sets a cookie"
	Unreadable  Reason = "a line of its header is malformed"
	NoLifetime  Reason = "its lifetime is 0, or is over"
	VariesByAll Reason = "it has Vary: *"
	TooLarge    Reason = "it is larger than 4 MB"
	NoRoom      Reason = "cache_mb leaves no room for it"
	Purged      Reason = "a purge came while it was fetched"
)

// NeedsStranger reports whether only the request is in the way, so that the answer to a stranger may be kept.
func (r Reason) NeedsStranger() bool { return r == Personal || r == Partial }

// Answer holds the parts of a response from which Judge decides whether the cache may keep it.
type Answer struct {
	Status   int
	Header   http.Header // as the app sent it
	ByRoutes http.Header // the headers that the site's routes set in the response
	Logins   []string    // names of the request's headers that may be logins
	IsFile   bool        // the backend is a directory
}

// Policy holds the rules of a kept answer: how long it may be served, to which requests, and which purges drop it.
// Judge derives it from the headers.
type Policy struct {
	lifetime   time.Duration // how long it is fresh: s-maxage or max-age
	background time.Duration // how much longer it is served while it is fetched again: stale-while-revalidate
	grace      time.Duration // how much longer it is served if the app fails: stale-if-error or defaultGrace
	age        time.Duration // its header Age, which counts against the lifetime
	vary       []string      // names of the request headers that select it
	tags       []string      // from TagHeaders
	personal   bool          // it was made for a login
}

// TagHeaders name the tags of an answer. They are not for clients.
var TagHeaders = [...]string{"Cache-Tag", "Surrogate-Key"}

// IsJudged reports whether Judge reads this header of Answer.ByRoutes.
func IsJudged(name string) bool {
	return name == "Cache-Control" || name == "Cdn-Cache-Control" || name == "Vary" || slices.Contains(TagHeaders[:], name)
}

// Judge returns the policy of an answer, and why it must not be kept. docs/reference/cache.md states the rules.
func Judge(a Answer) (Policy, Reason) {
	isPart := a.Status == http.StatusPartialContent || a.Status == http.StatusNotModified
	mark, routesMark := parseControl(a.Header["Cache-Control"]), parseControl(a.ByRoutes["Cache-Control"])
	// If the app gives shared caches no lifetime, a route's mark counts.
	byRoute := (!mark.isMark() || mark.policy().lifetime == 0) && routesMark.isMark() && (a.Status == http.StatusOK || isPart)
	if byRoute {
		mark = routesMark
	}
	p := mark.policy()
	if forCDNs := a.control("CDN-Cache-Control"); forCDNs.has("max-age") { // it marks nothing, and can only shorten a lifetime
		p.lifetime = min(p.lifetime, forCDNs["max-age"])
	}
	age, _, _ := strings.Cut(a.Header.Get("Age"), ",") // RFC 9111, 5.1
	p.age, p.tags = seconds(age), a.words(TagHeaders[:]...)
	p.vary = a.vary()                           // Everybody gets what is kept, subject to Vary.
	p.personal = len(a.Logins) > 0 && !a.IsFile // Such an answer never replaces that of the guests.

	switch veto := cmp.Or(a.veto("Cache-Control"), a.veto("CDN-Cache-Control")); {
	case veto != "": // private, no-store, no-cache and s-maxage=0 forbid keeping.
		return p, veto
	case hasInvalidName(a.Header): // that line may have said "private"
		return p, Unreadable
	case !isPart && !slices.Contains([]int{200, 301, 308, 404, 410}, a.Status):
		return p, BadStatus
	case !mark.isMark(): // An answer is marked by s-maxage, or by public with max-age.
		return p, Unmarked
	case a.Header["Set-Cookie"] != nil: // Set-Cookie forbids keeping.
		return p, SetsCookie
	case p.lifetime <= p.age:
		return p, NoLifetime
	case slices.Contains(p.vary, "*"):
		return p, VariesByAll
	case p.personal && (byRoute || !p.separates(a.Logins)): // An answer to a login needs the app's own mark, and Vary.
		return p, Personal
	case isPart: // In these last two cases, the POP asks once more as a stranger.
		return p, Partial
	}
	return p, ""
}

// hasInvalidName reports whether a header has a line that net/http has read, but will not pass on.
func hasInvalidName(h http.Header) bool {
	for name := range h {
		if strings.Contains(name, " ") {
			return true
		}
	}
	return false
}

// control returns the directives that the app and the routes give in a header.
func (a Answer) control(header string) control {
	return parseControl(slices.Concat(a.Header.Values(header), a.ByRoutes.Values(header)))
}

// veto returns the reason that a header of the app or of a route gives against keeping, or "".
func (a Answer) veto(header string) Reason {
	c := a.control(header)
	for _, name := range [...]string{"private", "no-store", "no-cache"} {
		if c.has(name) {
			return Reason(header + " has " + name)
		}
	}
	if c.has("s-maxage") && c["s-maxage"] == 0 {
		return NoLifetime
	}
	return ""
}

// VariesBy reports whether a request header selects the answer.
func (p Policy) VariesBy(name string) bool {
	return slices.ContainsFunc(p.vary, func(v string) bool { return httpmsg.SameName(v, name) })
}

// separates reports whether an answer may be kept for each value of these logins. That never holds for a session,
// because its state changes while its header stays the same.
func (p Policy) separates(logins []string) bool {
	return !slices.ContainsFunc(logins, func(name string) bool { return name == "Cookie" || name == "Authorization" || !p.VariesBy(name) })
}

// WouldPublish reports whether a value of Cache-Control would let shared caches keep an answer whose header forbids it.
func WouldPublish(value string, answer http.Header) bool {
	if answer["Cache-Control"] == nil {
		return false
	}
	forbids := func(c control) bool { return c.has("private") || c.has("no-store") }
	return value != "" && forbids(parseControl(answer["Cache-Control"])) && !forbids(parseControl([]string{value}))
}

// words returns the items of these headers, which commas or spaces separate.
func (a Answer) words(names ...string) (all []string) {
	for _, name := range names {
		for _, line := range slices.Concat(a.Header[name], a.ByRoutes[name]) {
			all = append(all, strings.FieldsFunc(line, func(r rune) bool { return r == ',' || r == ' ' || r == '\t' })...)
		}
	}
	return all
}

// vary returns the sorted names of the request headers that select the answer.
func (a Answer) vary() []string {
	names := a.words("Vary")
	for i, name := range names {
		names[i] = http.CanonicalHeaderKey(name)
	}
	if a.Header["Content-Encoding"] != nil { // some apps forget it
		names = append(names, "Accept-Encoding")
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// control has the directives of Cache-Control, with their numbers. Of a repeated one, the smallest counts.
type control map[string]time.Duration

func parseControl(lines []string) control {
	c := control{}
	for _, line := range lines {
		for _, item := range splitOutsideQuotes(line) {
			name, value, _ := strings.Cut(item, "=")
			name = strings.ToLower(strings.TrimSpace(name))
			if length := seconds(value); !c.has(name) || length < c[name] {
				c[name] = length
			}
		}
	}
	return c
}

// splitOutsideQuotes splits a header at its commas. After an open quote it splits at all, so that no "private" is lost.
func splitOutsideQuotes(line string) (items []string) {
	start, quoted := 0, false
	for i := 0; i < len(line); i++ {
		switch c := line[i]; {
		case c == '\\' && quoted:
			i++
		case c == '"':
			quoted = !quoted
		case c == ',' && !quoted:
			items, start = append(items, line[start:i]), i+1
		}
	}
	if quoted {
		return append(items, strings.Split(line[start:], ",")...)
	}
	return append(items, line[start:])
}

func (c control) has(name string) bool {
	_, ok := c[name]
	return ok
}

func (c control) isMark() bool { return c.has("s-maxage") || c.has("public") && c.has("max-age") }

func (c control) policy() Policy {
	p := Policy{lifetime: c["max-age"], background: c["stale-while-revalidate"], grace: c["stale-if-error"]}
	if c.has("s-maxage") { // it implies proxy-revalidate (RFC 9111, 5.2.2.10)
		p.lifetime = c["s-maxage"]
	} else if !c.has("stale-if-error") {
		p.grace = defaultGrace
	}
	if c.has("must-revalidate") || c.has("proxy-revalidate") {
		p.background, p.grace = 0, 0
	}
	return p
}

// seconds reads a number of seconds. It returns 0 for anything else, and 68 years for more than that.
func seconds(text string) time.Duration {
	n, err := strconv.ParseUint(strings.Trim(text, " \t\""), 10, 31)
	if err != nil && !errors.Is(err, strconv.ErrRange) {
		return 0
	}
	return time.Duration(n) * time.Second
}
