package memtune

import (
	"math"
	"time"
)

// Numbers by which newPlan divides the memory. docs/internals/relay.md links here.
const (
	maxReserve     = 64 << 20  // stays free for the program's code, the kernel and a successor
	minShare       = 32 << 20  // other processes cannot take this from a POP
	connectionCost = 128 << 10 // assumed for a connection until the next collection has measured it
	minConnections = 32        // are admitted in any case, each with minRequests
	minRequests    = 6
	shortQueue     = 100              // requests of one app that may wait while memory is short
	ampleLimit     = 1800 << 20       // what the kernel leaves of 2 GB
	maxAge         = 10 * time.Second // of the system's limit, and of a measurement that leaves no cache
)

// Plan has the memory limits for the parts of a process.
type Plan struct {
	Limit          int64 // bytes of the whole POP
	Cache, Buffers int64 // bytes
	Connections    int64 // open at a time
	Requests       int   // in flight on one connection
	Waiting        int64 // requests in the queue of one app; 0: any number

	isAmple   bool        // there is room for ampleGarbage
	softLimit int64       // for Go: the default of GOMEMLIMIT
	halfway   int64       // connections that take half of the room for new ones
	expiry    *time.Timer // wakes Limit
}

// Admits reports whether so many connections fit, and so many requests on one of them. A burst of connections
// ends the plan early, because most of them cost far less than it assumes.
func (p *Plan) Admits(connections int64, requests int) bool {
	fits := connections <= p.Connections && requests <= p.Requests
	if fits && connections >= p.halfway {
		p.expiry.Reset(0)
	}
	return fits
}

// NoLimit is the plan of a process that knows no limit.
var NoLimit = Plan{Cache: math.MaxInt64, Buffers: math.MaxInt64, Connections: math.MaxInt64, Requests: math.MaxInt,
	softLimit: math.MaxInt64, halfway: math.MaxInt64}

// load is the state of a process after a garbage collection.
type load struct {
	held        int64 // see Held
	needed      int64 // bytes that are neither garbage nor cache
	connections int64
	measuredAt  time.Time
}

// newPlan divides the share of the limit that others leave. The cache and long queues can fill the share to a half,
// new connections to three quarters, and new requests to seven eighths. The rest is for garbage.
func newPlan(limit, others int64, l load) Plan {
	if limit == 0 {
		return NoLimit
	}
	reserve := min(limit/4, maxReserve)
	share := max(limit-reserve-others, minShare)
	p := Plan{Limit: limit, Cache: max(share/2-l.needed, 0), Buffers: share / 6, Requests: math.MaxInt}
	p.Connections = max(l.connections+(share*3/4-l.needed)/connectionCost, minConnections)
	p.halfway = l.connections + max((p.Connections-l.connections)/2, minConnections)
	p.softLimit = max(share, l.needed*5/4) // without room for garbage, Go would collect all the time
	p.isAmple = limit >= ampleLimit && p.Cache >= 4*ampleGarbage
	if p.Cache == 0 {
		p.Waiting = shortQueue
	}
	if l.needed > share*7/8 || l.held > share+reserve/2 && p.Cache == 0 {
		if p.Connections, p.Requests = minConnections, minRequests; l.connections > minConnections {
			p.Requests = 0
		}
	}
	return p
}
