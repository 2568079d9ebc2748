// Package outcome counts what became of the clients of each app: served, or why not. A client is a
// connection, or a request if the service speaks HTTP.
//
//	counter := apps.Of("web")
//	counter.Add(outcome.Served, client)
//	served, failed, reason := apps.Take()["web"].Judge()
//
// A scanner can provoke most failures. These count only if a known client has them, or several strangers
// (counter.go). A wait is a failure only if it is much longer than usual (waits.go), and a short TCP connection only
// if it is shorter than usual (refusals.go). The clients of each backend and of each lost host name are followed too
// (streak.go, names.go). A web site is also compared with its own past, part by part (site.go, part.go).
// Package node/internal/status/failures turns all this into warnings.
package outcome

import (
	"cmp"
	"math/bits"
)

// Outcome is the result of one client connection or HTTP request: served, or the reason why not.
type Outcome uint8

const (
	Served   Outcome = iota // the backend sent data to the client
	NoData                  // the client reached a backend and got no data; not counted as a failure
	Stranger                // the client sent invalid data or was refused, and is not a regular client
	Cached                  // the POP answered from its cache, which says nothing about the app

	NoBackend // the first failure
	ConnectFailed
	ServiceFull
	Closed

	BadAnswer // the first failure that needs witnesses, because a scanner can provoke it
	Timeout
	ServerError
	Cut
	BackendTLS
	NoReplay
	Rejected
	Redirected
	Slow  // it has waited far too long, while later clients of its kind were answered
	Stuck // as Slow, but none was

	Unanswered // the first failure that counts only for regular clients, and only while none is served
	Handshake
	Denied
	Limited

	TurnedAway // needs witnesses, but no regular client; it is last because the past of a site stores these numbers

	count
)

var texts = [count]struct{ name, cause string }{
	Served:        {name: "served"},
	NoData:        {name: "no_data"},
	Stranger:      {name: "stranger"},
	Cached:        {name: "cached"},
	NoBackend:     {"no_backend", "no backend takes new clients"},
	ConnectFailed: {"connect_failed", "the POP cannot connect to a backend"},
	ServiceFull:   {"service_full", "the service has reached its --max-connections"},
	Closed:        {"backend_closed", "the backend accepts connections and closes them without sending data"},
	BadAnswer:     {"bad_answer", "the backend sends no valid HTTP response"},
	Timeout:       {"timeout", "the backend does not respond in time"},
	ServerError:   {"http_error", "the backend responds with a server error (status 5xx)"},
	Cut:           {"answer_cut", "the backend's responses break off"},
	BackendTLS:    {"backend_tls", "the backend seems to speak TLS, but the POP sends it plain HTTP"},
	NoReplay:      {"replay_failed", "the app asks for a replay (Fly-Replay) that the POP cannot make"},
	Rejected:      {"rejected", "the backend responds with status 400 for pages that it served before"},
	Redirected:    {"redirect_loop", "the backend's redirects form a loop"},
	Slow:          {"slow", "the clients wait much longer than usual"},
	Stuck:         {"stuck", "the backend does not answer, and the clients wait much longer than usual"},
	Unanswered:    {"unanswered", "the backend does not answer the clients' data"},
	Handshake:     {"tls_handshake_failed", "the TLS handshake fails"},
	Denied:        {"denied", "a client rule or deny_clients refuses the clients"},
	Limited:       {"client_limit", "the clients exceed the per-client limits"},
	TurnedAway: {"turned_away",
		"the backend sends a few bytes and closes the connection, as a server does that is full, has blocked the POP or refuses a login"},
}

func (o Outcome) needsWitnesses() bool { return o >= BadAnswer }
func (o Outcome) needsRegular() bool   { return o >= Unanswered && o != TurnedAway }
func (o Outcome) isRefusal() bool      { return o == Denied || o == Limited }
func (o Outcome) blamesBackend() bool  { return o.needsWitnesses() && !o.needsRegular() }

// hasAnswer reports whether the backend has failed the client with an answer, or with the start of one.
func (o Outcome) hasAnswer() bool {
	return o == ServerError || o == Cut || o == Rejected || o == Redirected || o == TurnedAway
}

// String returns the name in metrics, JSON and reports.
func (o Outcome) String() string { return texts[o].name }

// Cause explains a failure to people. It returns the name itself if only a later version knows it.
func Cause(name string) string {
	for _, t := range texts[NoBackend:] {
		if t.name == name {
			return t.cause
		}
	}
	return cmp.Or(statusCauses[name], name)
}

// Counts are numbers of clients, by Outcome.
type Counts [count]uint64

// Plus returns the sum of c and d.
func (c Counts) Plus(d Counts) Counts {
	for o := range c {
		c[o] += d[o]
	}
	return c
}

// Since returns the growth from earlier to c. If the counter was replaced in between, that is all of c.
func (c Counts) Since(earlier Counts) (growth Counts) {
	for o := range c {
		if c[o] < earlier[o] {
			return c
		}
		growth[o] = c[o] - earlier[o]
	}
	return growth
}

// Total returns the number of all clients.
func (c Counts) Total() uint64 { return c.sum(Served) }

// Failed returns the number of clients that have failed.
func (c Counts) Failed() uint64 { return c.sum(NoBackend) }

// FailedOutright is Failed without the clients that have only waited or were turned away, and without the outcomes
// that count only for regular clients.
func (c Counts) FailedOutright() uint64 { return c.Failed() - c.sum(Slow) }

// FailedByApp is Failed without TurnedAway and the outcomes that count only for regular clients, such as the POP's refusals.
func (c Counts) FailedByApp() uint64 { return c.Failed() - c.sum(Unanswered) }

// WithoutFailuresByApp returns the counts with the clients of FailedByApp as NoData.
func (c Counts) WithoutFailuresByApp() Counts {
	c[NoData] += c.FailedByApp()
	clear(c[NoBackend:Unanswered])
	return c
}

// sum returns the number of clients with the outcomes from first on.
func (c Counts) sum(first Outcome) (n uint64) {
	for _, clients := range c[first:] {
		n += clients
	}
	return n
}

// ByName returns the counts that are not 0, by the name of their outcome.
func (c Counts) ByName() map[string]uint64 {
	named := map[string]uint64{}
	for o, n := range c {
		if n > 0 {
			named[Outcome(o).String()] = n
		}
	}
	return named
}

// Sample is the state of a Counter, or its change in a period.
type Sample struct {
	Counts
	Witnesses uint64 // a bit for each stranger that has failed; all bits if a known client has
	Waiting   int64  // clients that were counted as Slow or Stuck, and still wait
	Blames    bool   // a failure was added to the Streak of a backend
}

// Plus returns the sum of s and t.
func (s Sample) Plus(t Sample) Sample {
	return Sample{s.Counts.Plus(t.Counts), s.Witnesses | t.Witnesses, s.Waiting + t.Waiting, s.Blames || t.Blames}
}

// Credible returns the counts without the failures that are probably the clients' own fault.
func (s Sample) Credible() Counts {
	if bits.OnesCount64(s.Witnesses) < minStrangers {
		clear(s.Counts[BadAnswer:])
	} else if s.Counts[Served] > 0 {
		clear(s.Counts[Unanswered:TurnedAway])
	}
	return s.Counts
}

// Judge returns the numbers of clients that were served and that failed, and the most frequent failure.
func (s Sample) Judge() (served, failed uint64, reason Outcome) {
	c, reason := s.Credible(), NoBackend
	for o := NoBackend; o < count; o++ {
		if c[o] > c[reason] {
			reason = o
		}
	}
	return c[Served], c.Failed(), reason
}
