// Command mesh simulates how records spread in large meshes, and compares the
// results with targets. It runs in virtual time, with the code of packages crdt
// and gossip/fanout, on a network with the latencies between 19 metros.
//
//	go run ./bench/mesh                  # every scenario
//	go run ./bench/mesh --only 100 --seed 2
//
// Membership is scripted. The same seed gives the same run. The exit code is 1
// if a target is missed. The results are in docs/internals/decisions/0006-overlay.md.
package main

import (
	"flag"
	"fmt"
	"os"
	"runtime/debug"
	"strings"
	"time"
)

func main() {
	seed := flag.Uint64("seed", 1, "of everything random")
	only := flag.String("only", "", "run only the scenarios whose name contains this")
	flag.Parse()
	debug.SetGCPercent(300) // 1,000 replicas take much memory, little of which becomes garbage
	fmt.Printf("longest round trip %v; memory of a POP with 10,000 rows of 1,000 writers: %.1f MB, want at most 64\n", longestRTT(), float64(recordMemory(10_000, 1000))/1e6)
	fmt.Printf("%-34s %8s %8s %8s %9s %8s %8s %9s\n", "scenario", "writes", "p50", "p99", "longest", "copies", "pulls", "kB/s")
	var chosen []scenario
	for _, sc := range scenarios {
		if strings.Contains(sc.name, *only) {
			chosen = append(chosen, sc)
		}
	}
	missed := false
	for i, found := range runAll(chosen, *seed) {
		r, sc := <-found, chosen[i]
		why := r.missedTarget(sc)
		missed = missed || why != ""
		fmt.Printf("%-34s %8d %8v %8v %9v %8.3f %8d %9.1f  %s\n", sc.name, r.writes, r.p50.Round(time.Millisecond), r.p99.Round(time.Millisecond),
			r.longest.Round(time.Millisecond), r.copies, r.pulls, r.rate/1e3, why)
	}
	if missed {
		os.Exit(1)
	}
}

// runAll runs the scenarios, two at a time, and prints their progress to
// stderr. They share no state. Each channel gets one result.
func runAll(list []scenario, seed uint64) []chan result {
	results := make([]chan result, len(list))
	turns := make(chan struct{}, 2)
	for i, sc := range list {
		results[i] = make(chan result, 1)
		go func() {
			turns <- struct{}{}
			defer func() { <-turns }()
			told := time.Now()
			results[i] <- sc.run(seed, func(done float64) {
				if time.Since(told) > 5*time.Second {
					told = time.Now()
					fmt.Fprintf(os.Stderr, "%s: %.0f %%\n", sc.name, 100*done)
				}
			})
		}()
	}
	return results
}
