package requestlog

import (
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"
	"time"
)

// Slow is the time above which a request is stored like a failed one.
const Slow Millis = 5000

// Request is one HTTP request that has ended. It has no query, cookie or body. In the results of a search, the
// texts that a client or an app can choose are printable ASCII; see Escape.
type Request struct {
	ID      string     `json:"id"`
	Time    time.Time  `json:"time"` // when its header had arrived
	POP     string     `json:"pop"`
	Client  netip.Addr `json:"client"`
	Country string     `json:"country,omitempty"`
	User    string     `json:"user,omitempty"` // that has logged in at a route
	Method  string     `json:"method"`
	Host    string     `json:"host"`
	Path    string     `json:"path"`

	Site    string `json:"site,omitempty"`    // the service of the host, if a route has named another app
	Route   string `json:"route,omitempty"`   // the longest path of the routes that match
	App     string `json:"app,omitempty"`     // empty if no site has served the host
	Match   string `json:"match,omitempty"`   // the rule of --match that the request has met
	Cache   string `json:"cache,omitempty"`   // the start of the POP's Cache-Status
	Backend string `json:"backend,omitempty"` // the last one that was tried
	Via     string `json:"via,omitempty"`     // the POP through which Backend was reached
	Home    string `json:"home,omitempty"`    // the POP of a far region at which the request has waited for its slot
	Reason  string `json:"reason,omitempty"`  // why Backend was chosen
	GivenUp []Try  `json:"given_up,omitempty"`

	Status   int    `json:"status"` // 499 if the client left before the answer
	Failed   bool   `json:"failed"`
	Cause    string `json:"cause,omitempty"` // why it failed, or why the POP answered by itself
	BytesIn  int64  `json:"bytes_in"`
	BytesOut int64  `json:"bytes_out"`

	Took      Millis `json:"took_ms"` // the sum of the next three; for a stream only until its header
	ForClient Millis `json:"wait_client_ms"`
	ForPlace  Millis `json:"wait_place_ms"`          // at a backend
	AtHome    Millis `json:"wait_home_ms,omitempty"` // the part of ForPlace that it has spent at Home, or at homes that had no slot
	ForApp    Millis `json:"wait_app_ms"`
	Stream    Millis `json:"stream_ms,omitempty"` // how long a WebSocket, an event stream or a gRPC call went on after Took

	AwaitedStart bool `json:"awaited_start,omitempty"` // ForPlace has the wait for a sleeping backend
}

// Try is a backend that was given up.
type Try struct {
	Backend string `json:"backend"`
	Took    Millis `json:"took_ms"`
	Cause   string `json:"cause"`
}

// SoRepeated ends the cause of a Try in whose place the option retry has got another backend's response, or whose
// machine did not answer.
const SoRepeated = ", so the request was repeated"

// WasRescued reports whether a Try ends with SoRepeated.
func (r *Request) WasRescued() bool {
	return slices.ContainsFunc(r.GivenUp, func(t Try) bool { return strings.HasSuffix(t.Cause, SoRepeated) })
}

// Millis is a duration in milliseconds, with whole microseconds.
type Millis float64

// ToMillis converts a duration. A negative one becomes 0.
func ToMillis(d time.Duration) Millis { return Millis(max(d, 0).Microseconds()) / 1000 }

func (m Millis) micros() int64 { return int64(math.Round(float64(m) * 1000)) }

// String returns a short text such as "0.4ms", "120ms" or "5.2s".
func (m Millis) String() string {
	switch {
	case m < 9.95:
		return fmt.Sprintf("%.1fms", float64(m))
	case m < 999.5:
		return fmt.Sprintf("%.0fms", float64(m))
	}
	return fmt.Sprintf("%.1fs", float64(m)/1000)
}

func (r *Request) end() time.Time {
	return r.Time.Add(time.Duration((r.Took + r.Stream).micros()) * time.Microsecond)
}

// isStored reports whether the request belongs into the file. An answer of maintenance does, although it is no failure.
func (r *Request) isStored() bool { return r.Failed || r.Status >= 500 || r.Took > Slow }

// Escape writes each byte that is not printable ASCII as in a URL, such as %1B. The result can neither control a
// terminal nor reorder the text around it.
func Escape(s string) string {
	isUnsafe := func(r rune) bool { return r < ' ' || r > '~' }
	if !strings.ContainsFunc(s, isUnsafe) {
		return s
	}
	var escaped []byte
	for _, c := range []byte(s) {
		if isUnsafe(rune(c)) {
			escaped = fmt.Appendf(escaped, "%%%02X", c)
		} else {
			escaped = append(escaped, c)
		}
	}
	return string(escaped)
}
