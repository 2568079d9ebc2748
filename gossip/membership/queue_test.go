package membership_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/membership"
	"github.com/edgeproxy/edgeproxy/gossip/memnet"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestSimultaneousTagsAreAllSent: no update is lost at its own node, also if all have the same length and
// only a few fit into a packet.
func TestSimultaneousTagsAreAllSent(t *testing.T) {
	needs.Slow(t)
	bubble(t, memnet.Config{}, func(t *testing.T, net *memnet.Net) {
		nodes := startMesh(t, net, 5, membership.Timing{PushPull: time.Hour})
		for round := range 200 {
			want := fmt.Sprintf("%03d", round)
			var changes sync.WaitGroup
			for _, n := range nodes {
				changes.Go(func() {
					time.Sleep(rand.N(time.Second))
					if err := n.SetTags(map[string]string{"round": want, "more": strings.Repeat("x", 400)}); err != nil {
						t.Error(err)
					}
				})
			}
			changes.Wait()
			time.Sleep(5 * time.Second)
			for _, n := range nodes {
				if !slices.ContainsFunc(nodes, func(other *node) bool { return other != n && other.member(n.name).Tags["round"] == want }) {
					t.Fatalf("no node has got the tags of %s in round %d", n.name, round)
				}
			}
		}
	})
}
