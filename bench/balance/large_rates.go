package main

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/fanout"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
	"github.com/edgeproxy/edgeproxy/proxy/ratelimit"
)

const (
	rateCase  = "rates"
	banTarget = 2 * time.Second
	// The pauses of meshwide.RateLimits. Each POP always waits the whole one, as a busy POP does at worst.
	newsInterval, relayInterval = 250 * time.Millisecond, 50 * time.Millisecond
)

var simulatedLimit = httproute.RateLimit{Route: "/", Requests: 20, Period: time.Hour, Ban: time.Hour}

// rateMesh has the tables of all POPs, and passes reports as meshwide.RateLimits does. POPs have streams only with their
// neighbours; a real POP also has some that were opened on demand.
type rateMesh struct {
	clock
	network  overlayModel
	tables   []*ratelimit.Table
	links    [][]int
	messages int // that POPs have received
}

func newRateMesh(pops int) *rateMesh {
	m := &rateMesh{now: start, network: overlayModel{slowness: 1, isLarge: pops > fanoutLimit}, links: make([][]int, pops)}
	var names, counters []string
	for i := range pops {
		names = append(names, popName(i))
	}
	if m.network.isLarge {
		counters = ratelimit.Counters(names)
	}
	for i := range pops {
		m.tables = append(m.tables, ratelimit.NewTable(start))
		m.tables[i].SetCounters(names[i], counters)
		m.tables[i].SetMesh(pops, 0)
		for _, j := range m.neighbours(i) {
			if !slices.Contains(m.links[i], j) {
				m.links[i], m.links[j] = append(m.links[i], j), append(m.links[j], i)
			}
		}
	}
	return m
}

// neighbours returns the POPs that one POP dials.
func (m *rateMesh) neighbours(self int) (chosen []int) {
	var peers []fanout.Peer
	var all []int
	indexes := map[string]int{}
	for i := range m.links {
		if indexes[popName(i)] = i; i != self {
			peers, all = append(peers, fanout.Peer{Node: popName(i), RTT: 2 * m.network.delay(self, i)}), append(all, i)
		}
	}
	if !m.network.isLarge {
		return all
	}
	for _, name := range fanout.Choose(popName(self), peers) {
		chosen = append(chosen, indexes[name])
	}
	return chosen
}

// step lets one relayInterval pass.
func (m *rateMesh) step() {
	m.advance(relayInterval)
	for i, t := range m.tables {
		if m.now.Sub(start)%newsInterval == 0 {
			m.send(i, t.News(m.now))
		}
		if m.network.isLarge {
			m.send(i, t.TakeRelayed(m.now))
		}
	}
}

func (m *rateMesh) send(from int, reports []ratelimit.Report) {
	for _, r := range reports {
		known := map[ratelimit.SiteLimit]bool{{RateLimit: simulatedLimit}: true}
		receivers := m.links[from]
		if r.Counter != "" {
			receivers = []int{popIndex(r.Counter)}
		}
		m.messages += len(receivers)
		for _, to := range receivers {
			m.after(m.network.delay(from, to), func() { m.tables[to].Merge(r, known, m.now) })
		}
	}
}

func (m *rateMesh) admits(pop int, noBan bool) bool {
	r := ratelimit.Request{Client: netip.MustParseAddr("192.0.2.1"), NoBan: noBan}
	return m.tables[pop].Take(r, []httproute.RateLimit{simulatedLimit}, m.now) == 0
}

// roam returns how many times the limit a client gets that goes to random POPs.
func (m *rateMesh) roam(rng *rand.Rand) float64 {
	admitted := 0
	for range 400 {
		for range max(1, len(m.tables)/20) {
			if m.admits(rng.IntN(len(m.tables)), true) {
				admitted++
			}
		}
		for range newsInterval / relayInterval {
			m.step()
		}
	}
	return float64(admitted) / float64(simulatedLimit.Requests)
}

// spreadBan returns the time until every POP has a ban of the first one, or a minute.
func (m *rateMesh) spreadBan() time.Duration {
	for range 2 * simulatedLimit.Requests {
		m.admits(0, false)
	}
	lacksBan := func(t *ratelimit.Table) bool {
		return !slices.ContainsFunc(t.Limited(m.now), func(c ratelimit.Limited) bool { return c.Banned })
	}
	for slices.ContainsFunc(m.tables, lacksBan) && m.now.Sub(start) < time.Minute {
		m.step()
	}
	return m.now.Sub(start)
}

// playRates prints how far a client gets that goes from POP to POP, and the messages that it causes at each POP. It reports whether its ban spreads in time.
func playRates(isChosen func(string) bool, seed uint64) bool {
	allMet := true
	fmt.Printf("\n%-28s %5s %16s %22s %10s %10s\n", "rate limit", "POPs", "times the limit", "ban everywhere, ms", "messages", "neighbours")
	for _, pops := range largeSizes {
		if isChosen(fmt.Sprint(rateCase, " ", pops)) {
			m := newRateMesh(pops)
			times, took := m.roam(rand.New(rand.NewPCG(seed, 9))), newRateMesh(pops).spreadBan()
			messages, neighbours := float64(m.messages)/float64(pops), float64(len(slices.Concat(m.links...)))/float64(pops)
			fmt.Printf("%-28s %5d %16.1f %22d %10.0f %10.1f  %s\n", rateCase, pops, times, took.Milliseconds(), messages, neighbours, verdict(took <= banTarget))
			allMet = allMet && took <= banTarget
		}
	}
	return allMet
}
