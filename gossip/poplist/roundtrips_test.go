package poplist

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
)

const ms = time.Millisecond

func listOf(alive ...POP) *List { return &List{Peers: alive, Alive: alive} }

// As in a POP, there is a ping every 5 s, the least of eight counts, and it is read every 10 s.
func TestRoundTripsIgnoreJitterAndFollowAChange(t *testing.T) {
	list := listOf(POP{Name: "a", Region: "us-ord"}, POP{Name: "b", Region: "us-iad"})
	for seed := range uint64(100) {
		random, links, last := rand.New(rand.NewPCG(seed, 0)), map[string]time.Duration{"a": 40 * ms, "b": 80 * ms}, map[string][]time.Duration{}
		var steady RoundTrips
		for at := time.Duration(0); at <= 10*time.Minute+90*time.Second; at += 5 * time.Second {
			if at == 10*time.Minute {
				links["a"] += 100 * ms
			}
			pings := map[string]time.Duration{}
			for _, name := range []string{"a", "b"} {
				last[name] = append(last[name][max(0, len(last[name])-7):], time.Duration(float64(links[name])*(0.7+0.6*random.Float64())))
				pings[name] = slices.Min(last[name])
			}
			if at%(10*time.Second) != 0 {
				continue
			}
			if got := steady.Update(list, pings, time.Time{}.Add(at)); at < 10*time.Minute && got["us-ord"] >= got["us-iad"] {
				t.Fatalf("seed %d, after %s of jitter: %v", seed, at, got)
			}
		}
		if got := steady.steady; got["us-ord"] <= got["us-iad"] {
			t.Fatalf("seed %d, 90 s after the change: %v", seed, got)
		}
	}
}

func TestRoundTripsOverTime(t *testing.T) {
	far, near := POP{Name: "far", Region: geo.EU, RTT: 200 * ms}, POP{Name: "near", Region: geo.EU, RTT: 1 * ms}
	both, silent := listOf(far, near), &List{Peers: []POP{near}}
	var steady RoundTrips
	for i, step := range []struct {
		name       string
		list       *List
		ping, want time.Duration // of near
	}{
		{"without an answer the membership's estimate does not count", listOf(near), 0, 0},
		{"it counts for a POP that is not pinged", both, 0, 200 * ms},
		{"less than half counts at once", both, 50 * ms, 50 * ms},
		{"a spike begins", both, 90 * ms, 50 * ms},
		{"it ends", both, 59 * ms, 50 * ms},
		{"a change begins", both, 90 * ms, 50 * ms},
		{"after 20 s", both, 90 * ms, 50 * ms},
		{"after 40 s", both, 90 * ms, 90 * ms},
		{"a restart changes nothing", silent, 0, 90 * ms},
		{"the region has lost its POPs", listOf(), 0, 0},
	} {
		now := time.Time{}.Add(time.Duration(i) * 20 * time.Second)
		if got := steady.Update(step.list, map[string]time.Duration{"near": step.ping}, now)[geo.EU]; got != step.want {
			t.Errorf("%s: %s, want %s", step.name, got, step.want)
		}
	}
}
