package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route"
)

const (
	burstLimit   = 30  // hard limit of the only backend
	burstClients = 120 // that stay connected
)

// burst describes clients that come to an idle mesh at once. The POPs are 100 ms apart.
type burst struct {
	name    string
	pops    int
	reached int           // number of POPs that get clients
	within  time.Duration // in which the clients come
}

var bursts = []burst{
	{"burst at 3 of 3 POPs", 3, 3, 0},
	{"burst at 10 of 10 POPs", 10, 10, 0},
	{"burst at 1 of 10 POPs", 10, 1, 0},
	{"burst at 4 of 10 POPs", 10, 4, 0},
	{"burst at 32 of 32 POPs", 32, 32, 0},
	{"burst at 10 of 10 POPs within 0.3 s", 10, 10, 300 * time.Millisecond},
	{"burst at 10 of 10 POPs within 2 s", 10, 10, 2 * time.Second},
}

// run returns how many clients get a connection.
func (b burst) run(seed uint64) int64 {
	w := newWorld(scenario{pops: b.pops, backends: 1, distance: 100 * time.Millisecond, oneRegion: true, hardLimit: burstLimit}, seed)
	w.pass(7 * time.Second) // a lender that has just started lends only a fifth of the limit
	for i := range burstClients {
		w.after(time.Duration(w.rng.Float64()*float64(b.within)), func() {
			q := route.Query{Client: w.clientAddr()}
			w.pickBackend(w.pops[b.pops-1-i%b.reached], &client{q: q, duration: time.Hour, waitUntil: w.now.Add(maxWait)})
		})
	}
	w.pass(b.within + 2*maxWait)
	return w.load[w.rows[0].ID]
}

// admitted returns the fewest and the most clients that get a connection with these seeds.
func (b burst) admitted(first uint64, seeds int) (fewest, most int64, met bool) {
	fewest = burstClients
	for i := range uint64(seeds) {
		n := b.run(first + i)
		fewest, most = min(fewest, n), max(most, n)
	}
	return fewest, most, fewest >= 27 && most <= 33
}

// playBursts prints the results of the bursts whose name contains only, and reports whether they meet their target.
func playBursts(only string, first uint64, seeds int) bool {
	allMet := true
	fmt.Printf("\n%-52s %9s %9s\n", "120 clients, hard limit 30: 27 to 33 get in", "fewest", "most")
	for _, b := range bursts {
		if strings.Contains(b.name, only) {
			fewest, most, met := b.admitted(first, seeds)
			fmt.Printf("%-52s %9d %9d  %s\n", b.name, fewest, most, verdict(met))
			allMet = allMet && met
		}
	}
	return allMet
}

func verdict(met bool) string {
	if met {
		return ""
	}
	return "missed"
}
