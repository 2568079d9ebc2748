package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// largeCase describes the clients of one app in a large mesh.
type largeCase struct {
	name    string
	limit   int64
	users   int           // POPs that get clients; 0: all
	burst   int           // clients that come to each of them at once
	offered float64       // connections or requests at a time, if there were no limit
	length  time.Duration // their mean; below a second they are HTTP requests; 0: the clients stay
	fault   func(*world)  // happens before the clients come

	// backends is 0 for one backend and one region. Otherwise each site is a region, and the regions get backends in turn.
	backends int
	// mustNotWait is a target for leases at up to 100 POPs.
	mustNotWait bool
}

const requestLength, sessionLength = 50 * time.Millisecond, 5 * time.Second

var largeCases = []largeCase{
	{name: "idle", limit: 30, users: 1},
	{name: "burst at all", limit: 30, burst: 30},
	{name: "burst at all, limit 300", limit: 300, burst: 30},
	{name: "burst at 30", limit: 30, users: 30, burst: 30},
	{name: "burst at 5", limit: 30, users: 5, burst: 30},
	{name: "burst at 1", limit: 30, users: 1, burst: 120},
	{name: "steady 90% at 5", limit: 30, users: 5, offered: 27, length: sessionLength},
	{name: "steady 90% at all", limit: 30, offered: 27, length: sessionLength},
	{name: "HTTP 50% at 5", limit: 30, users: 5, offered: 15, length: requestLength},
	{name: "HTTP 200% at 5", limit: 30, users: 5, offered: 60, length: requestLength},
	{name: "HTTP 3% at all", limit: 30, offered: 1, length: requestLength},
	{name: "HTTP 50% at all", limit: 30, offered: 15, length: requestLength},
	{name: "HTTP 200% at all", limit: 30, offered: 60, length: requestLength},
	{name: "HTTP 50% and burst at all", limit: 30, offered: 15, length: requestLength, burst: 5},
	{name: "HTTP 50% at all, limit 120", limit: 120, offered: 60, length: requestLength},
	{name: "HTTP 20% at all, limit 300", limit: 300, offered: 60, length: requestLength},
	{name: "seed idle", limit: 100, backends: 10, users: 1},
	{name: "seed quiet HTTP", limit: 100, backends: 10, offered: 0.5, length: requestLength, mustNotWait: true},
	{name: "seed HTTP 5%", limit: 100, backends: 10, offered: 50, length: requestLength, mustNotWait: true},
	{name: "seed HTTP 30%", limit: 100, backends: 10, offered: 300, length: requestLength},
	{name: "seed TCP 30%", limit: 100, backends: 10, offered: 300, length: sessionLength, mustNotWait: true},
	{name: "seed TCP 80%", limit: 100, backends: 10, offered: 800, length: sessionLength},
	{name: "seed burst", limit: 100, backends: 10, burst: 40},
	{name: "origin HTTP 3%", limit: 100, backends: 1, offered: 3, length: requestLength},
	{name: "origin HTTP 20%", limit: 100, backends: 1, offered: 20, length: requestLength},
	{name: "origin HTTP 50%", limit: 100, backends: 1, offered: 50, length: requestLength},
	{name: "fault: lender dies, burst", limit: 30, users: 10, burst: 30, fault: killLender},
	{name: "fault: lender restarts, burst", limit: 30, users: 10, burst: 30, fault: restartLender},
	{name: "fault: lender dies, HTTP 20%", limit: 100, backends: 5, offered: 100, length: requestLength, fault: killLenderSoon},
	{name: "fault: partition, burst", limit: 30, users: 10, burst: 30, fault: func(w *world) { w.overlay.isCut = true }},
	{name: "fault: delays x2, burst", limit: 30, users: 10, burst: 30, fault: func(w *world) { w.overlay.slowness = 2 }},
	{name: "fault: delays x4, burst", limit: 30, users: 10, burst: 30, fault: func(w *world) { w.overlay.slowness = 4 }},
	{name: "fault: holder dies, burst", limit: 30, users: 1, burst: 120, fault: killHolder},
	{name: "fault: 5 restart, burst", limit: 30, users: 10, burst: 30, fault: restartFive},
}

// killHolder lets a POP take all slots and die, and waits until its reports no longer count.
func killHolder(w *world) {
	holder, clients := w.pops[1], &largeRun{world: w}
	for range w.hardLimit {
		clients.arrive(holder, time.Hour)
	}
	w.pass(2 * time.Second)
	holder.dead = true
	w.closeAll(func(*connection) bool { return true })
	w.pass(reports.Lifetime + time.Second)
}

func restartFive(w *world) {
	for _, p := range w.pops[:5] {
		w.startPOP(p)
	}
}

func (c largeCase) isHTTP() bool { return c.length > 0 && c.length < time.Second }

// meetsTarget reports whether the limit has held: exactly at the backend's POP and with strict limits, and otherwise
// within a fifth. A burst must also fill it: in a large mesh, that at a lone POP within a second. Any burst gets a fifth, and HTTP must not fail at half load.
func (c largeCase) meetsTarget(pops int, m mode, r largeResult) bool {
	isExact := m == atPOP || m == withRights
	isHalfLoad := c.isHTTP() && c.burst == 0 && 2*c.offered <= float64(c.limit)*float64(max(c.backends, 1))
	switch isPlainBurst := c.burst > 0 && c.offered == 0 && c.fault == nil; {
	case m == raised, !isExact && strings.Contains(c.name, "partition"):
		return true
	case isPlainBurst && c.users == 1 && pops > fanoutLimit:
		return r.peak == 1 && r.longestWait <= time.Second
	case isPlainBurst && m == atPOP:
		return r.peak == 1
	case isExact:
		return r.peak <= 1
	case isHalfLoad && r.refused > 0, c.burst > 0 && r.peak < 0.2, pops > fanoutLimit && pops <= 100 && r.waited > 0 && c.mustNotWait:
		return false
	}
	return r.peak <= 1.2
}

// isLargeByDefault reports whether a case runs without --large. The others take much longer.
func isLargeByDefault(name string) bool {
	isSlow := strings.Contains(name, "HTTP") || strings.HasSuffix(name, string(raised))
	return strings.Contains(name, " 100 ") && !isSlow || strings.HasPrefix(name, rateCase)
}

var largeSizes = []int{fanoutLimit, fanoutLimit + 1, 100, 1000}

// playLarge prints the chosen cases, and reports whether they meet their targets. isChosen gets a name such as "burst at all 100 pop".
func playLarge(isChosen func(string) bool, seed uint64) bool {
	allMet := true
	fmt.Printf("\n%-30s %5s %-8s %7s %9s %9s %8s %6s %6s %10s %9s\n", "large mesh", "POPs", "mode", "peak", "refused %", "with room",
		"waited %", "p50 ms", "max ms", "messages/s", "at lender")
	for _, pops := range largeSizes {
		for _, c := range largeCases {
			for _, m := range []mode{usual, atPOP, withRights, raised} {
				if isChosen(fmt.Sprint(c.name, " ", pops, " ", m)) && !(m == atPOP && (c.isHTTP() || c.backends > 0)) {
					allMet = c.play(pops, m, seed) && allMet
				}
			}
		}
	}
	return playRates(isChosen, seed) && allMet
}

func (c largeCase) play(pops int, m mode, seed uint64) (met bool) {
	r := c.run(pops, m, seed)
	met = c.meetsTarget(pops, m, r)
	fmt.Printf("%-30s %5d %-8s %7.2f %9.1f %9.1f %8.2f %6d %6d %10.0f %9.0f  %s\n", c.name, pops, m, r.peak, 100*r.refused, 100*r.refusedWithRoom,
		100*r.waited, r.medianWait.Milliseconds(), r.longestWait.Milliseconds(), r.messages, r.atLender, verdict(met))
	return met
}
