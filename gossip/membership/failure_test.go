package membership_test

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/membership"
	"github.com/edgeproxy/edgeproxy/gossip/memnet"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// globalNetwork has round trips of 350 ms and 2 % loss between all nodes.
var globalNetwork = memnet.Config{Latency: 175 * time.Millisecond, Jitter: 10 * time.Millisecond, Loss: 0.02, Seed: 5}

// No live node is listed as failed, and all nodes list a killed one as failed soon. memberlist
// probes in a random order that has no seed, and up to 2 % of the detections in a large mesh take
// longer than these limits. So they are for the median of several. -v prints the times.
func TestFailureDetection(t *testing.T) {
	needs.Slow(t, needs.Landing)
	t.Parallel()
	for count, within := range map[int]time.Duration{3: 13 * time.Second, 10: 14 * time.Second, 30: 17 * time.Second} {
		t.Run(fmt.Sprint(count), func(t *testing.T) {
			bubble(t, globalNetwork, func(t *testing.T, net *memnet.Net) {
				nodes := startMesh(t, net, count, membership.Timing{})
				time.Sleep(90 * time.Minute / time.Duration(count)) // the same work for all sizes
				suspects := 0
				for _, n := range nodes {
					suspects += n.log.count("Suspect ")
					if n := n.log.count(`"status":"failed"`); n != 0 {
						t.Errorf("%d live nodes were listed as failed", n)
					}
				}
				rest := nodes
				var times []time.Duration
				for len(times) < 5 && len(rest) > 2 {
					times = append(times, timeToDetect(t, rest[len(rest)-1], rest[:len(rest)-1]))
					rest = rest[:len(rest)-1]
				}
				t.Logf("%d nodes: %d suspicions; killed ones were failed to all after %v", count, suspects, times)
				if slices.Sort(times); times[len(times)/2] > within {
					t.Errorf("failures were detected after %v, want a median of at most %v", times, within)
				}
				var estimates []time.Duration
				for _, n := range rest {
					for _, m := range n.Members() {
						if !m.Self && m.Status == "alive" && m.HasRTT {
							estimates = append(estimates, m.RTT)
						}
					}
				}
				// Some estimates are further off until the coordinates have settled.
				slices.Sort(estimates)
				if len(estimates) == 0 {
					t.Fatal("no round trip is known")
				}
				middle := estimates[len(estimates)/2]
				t.Logf("%d round trips, estimated at %v to %v, median %v", len(estimates), estimates[0], estimates[len(estimates)-1], middle)
				if middle < 320*time.Millisecond || middle > 400*time.Millisecond {
					t.Errorf("the median of the estimated round trips is %v, want about 350 to 370 ms", middle)
				}
			})
		})
	}
}

// timeToDetect kills a node, and returns the time until all its peers list it as failed.
func timeToDetect(t *testing.T, dead *node, peers []*node) time.Duration {
	t.Helper()
	const limit = 30 * time.Second
	dead.stop()
	begin := time.Now()
	for _, n := range peers {
		eventually(t, n.name+" sees the failure of "+dead.name, limit-time.Since(begin), func() bool { return n.member(dead.name).Status == "failed" })
	}
	return time.Since(begin)
}

// After a partition, however long, all nodes are in one mesh again within 10 s.
func TestPartitionHeals(t *testing.T) {
	needs.Slow(t, needs.Landing)
	t.Parallel()
	for name, side := range map[string][]int{"one apart": {4}, "two and three": {3, 4}, "the seed apart": {0}} {
		for _, length := range []time.Duration{10 * time.Second, 5 * time.Minute} {
			t.Run(fmt.Sprint(name, " ", length), func(t *testing.T) {
				bubble(t, memnet.Config{Latency: 80 * time.Millisecond, Jitter: 5 * time.Millisecond, Loss: 0.01, Seed: 3}, func(t *testing.T, net *memnet.Net) {
					nodes := startMesh(t, net, 5, membership.Timing{})
					time.Sleep(time.Minute)
					var hosts []string
					isolated := map[int]bool{}
					for _, i := range side {
						hosts = append(hosts, hostAddr(i))
						isolated[i] = true
					}
					net.Partition(hosts...)
					time.Sleep(length)
					for i, n := range nodes {
						if length < time.Minute {
							break // not all failures are detected yet
						}
						var want []string
						for j := range nodes {
							want = append(want, fmt.Sprintf("n%02d=%s", j, map[bool]string{true: "alive", false: "failed"}[isolated[i] == isolated[j]]))
						}
						if got := n.statuses(); got != strings.Join(want, " ") {
							t.Errorf("%s sees %s, want %s", n.name, got, want)
						}
					}
					net.HealAll()
					begin := time.Now()
					for _, n := range nodes {
						n.waitForWithin(t, 10*time.Second, "n00=alive n01=alive n02=alive n03=alive n04=alive")
					}
					t.Logf("whole again %v after healing", time.Since(begin))
				})
			})
		}
	}
}

// A killed node is in the mesh again seconds after its restart if it has a snapshot. Without
// snapshot and seeds, the others find it.
func TestKilledNodeIsFoundAgain(t *testing.T) {
	for name, within := range map[string]time.Duration{"snapshot": 5 * time.Second, "nothing": 2 * time.Minute} {
		t.Run(name, func(t *testing.T) {
			bubble(t, globalNetwork, func(t *testing.T, net *memnet.Net) {
				nodes := startMesh(t, net, 4, membership.Timing{})
				cfg := membership.Config{Node: "n04", Transport: net.Host(hostAddr(4)).Transport(7946), Join: []string{hostAddr(0) + ":7946"}}
				if name == "snapshot" {
					cfg.Snapshot = filepath.Join(t.TempDir(), "members")
				}
				const allAlive = "n00=alive n01=alive n02=alive n03=alive n04=alive"
				killed := start(t, cfg)
				killed.waitFor(t, allAlive)
				time.Sleep(time.Minute)
				killed.stop()
				for _, n := range nodes {
					n.waitForWithin(t, 30*time.Second, "n00=alive n01=alive n02=alive n03=alive n04=failed")
				}
				cfg.Transport, cfg.Join = net.Host(hostAddr(4)).Transport(7946), nil
				back := start(t, cfg)
				t.Logf("back after %v", back.waitForWithin(t, within, allAlive))
				for _, n := range nodes {
					n.waitForWithin(t, within, allAlive)
				}
			})
		})
	}
}

// If one connection fails in one direction, the two nodes stay in the mesh, because others reach
// both.
func TestOneWayLine(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	bubble(t, memnet.Config{Latency: 80 * time.Millisecond, Seed: 3}, func(t *testing.T, net *memnet.Net) {
		nodes := startMesh(t, net, 5, membership.Timing{})
		net.CutOneWay(hostAddr(1), hostAddr(2))
		time.Sleep(10 * time.Minute)
		for _, n := range nodes {
			if strings.Contains(n.statuses(), "failed") {
				t.Errorf("%s sees %s", n.name, n.statuses())
			}
		}
	})
}

// A probe that waits for its answer outlives Run. It must not write to the caller's log any more.
func TestNothingIsLoggedAfterRun(t *testing.T) {
	for delay := time.Duration(0); delay < 3*time.Second; delay += 300 * time.Millisecond {
		bubble(t, memnet.Config{}, func(t *testing.T, net *memnet.Net) {
			nodes := startMesh(t, net, 2, membership.Timing{})
			nodes[1].stop()
			time.Sleep(delay)
			nodes[0].stop()
			atEnd := nodes[0].log.String()
			time.Sleep(membership.Linger)
			if late := strings.TrimPrefix(nodes[0].log.String(), atEnd); late != "" {
				t.Errorf("logged after Run returned: %s", late)
			}
		})
	}
}
