package nameserver

import (
	"strconv"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"
)

// Protocols by which queries arrive.
const (
	protocolUDP = iota
	protocolTCP
	protocolCount
)

var protocolNames = [protocolCount]string{"udp", "tcp"}

const rcodeCount = dns.RcodeBadVers + 1

// Bounds are the upper bounds of the buckets in the histogram of response times.
var Bounds = [...]time.Duration{
	50 * time.Microsecond, 100 * time.Microsecond, 250 * time.Microsecond, 500 * time.Microsecond,
	time.Millisecond, 2500 * time.Microsecond, 5 * time.Millisecond, 25 * time.Millisecond, 100 * time.Millisecond, time.Second,
}

// metrics counts what the server does. The counters are atomic, so that queries never wait for
// each other.
type metrics struct {
	answers       [protocolCount][rcodeCount]atomic.Uint64
	dropped       [protocolCount]atomic.Uint64   // packets that are not queries
	limited       atomic.Uint64                  // queries whose clients were told to ask again by TCP
	panics        atomic.Uint64                  // queries that made the server panic
	durations     [len(Bounds) + 1]atomic.Uint64 // buckets of the response times, see Bounds
	totalDuration atomic.Int64                   // ns
	conns         atomic.Int64                   // open TCP connections
}

// countAnswer counts a response. The duration begins when the query was read.
func (m *metrics) countAnswer(protocol, rcode int, duration time.Duration) {
	if rcode < 0 || rcode >= rcodeCount {
		rcode = dns.RcodeServerFailure
	}
	m.answers[protocol][rcode].Add(1)
	i := 0
	for i < len(Bounds) && duration > Bounds[i] {
		i++
	}
	m.durations[i].Add(1)
	m.totalDuration.Add(int64(duration))
}

// Count is the number of responses with one protocol and one response code.
type Count struct {
	Protocol, Rcode string
	N               uint64
}

// Stats holds the values of all counters.
type Stats struct {
	Answers     []Count                 // without counters that are 0
	Dropped     uint64                  // packets that are not queries
	Limited     uint64                  // queries by UDP from networks above the rate limit
	Fell        uint64                  // queries that made the server panic
	Took        [len(Bounds) + 1]uint64 // buckets of the response times, see Bounds
	TookSum     time.Duration
	Connections int64     // open TCP connections
	Forwarded   [2]uint64 // queries that another server answered, and queries that none answered
}

// Stats returns the values of all counters. Each value is exact, but they are not read at the
// same instant.
func (s *Server) Stats() Stats {
	st := Stats{TookSum: time.Duration(s.metrics.totalDuration.Load()), Connections: s.metrics.conns.Load(), Limited: s.metrics.limited.Load(), Fell: s.metrics.panics.Load()}
	for p := range protocolCount {
		st.Dropped += s.metrics.dropped[p].Load()
		for rcode := range rcodeCount {
			if n := s.metrics.answers[p][rcode].Load(); n > 0 {
				st.Answers = append(st.Answers, Count{protocolNames[p], rcodeName(rcode), n})
			}
		}
	}
	for i := range st.Took {
		st.Took[i] = s.metrics.durations[i].Load()
	}
	if s.forwarder != nil {
		st.Forwarded = [2]uint64{s.forwarder.counts[0].Load(), s.forwarder.counts[1].Load()}
	}
	return st
}

// rcodeName returns the name of a response code.
func rcodeName(rcode int) string {
	if rcode == dns.RcodeBadVers {
		return "BADVERS" // RcodeToString has BADSIG, which has the same number
	}
	if name := dns.RcodeToString[rcode]; name != "" {
		return name
	}
	return strconv.Itoa(rcode)
}
