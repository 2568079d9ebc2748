package steering

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestFaultEverywhere: if all POPs have a fault within a moment, at least half of them go on announcing the
// address, though each hears of the others only later.
func TestFaultEverywhere(t *testing.T) {
	needs.Slow(t)
	const tick, healthy, end = 50 * time.Millisecond, 10 * time.Second, 25 * time.Second
	for seed := range uint64(2000) {
		r := rand.New(rand.NewPCG(seed, 0))
		pops := make([]Announcement, 2+r.IntN(8))
		faultAt, heardAfter, clock := make([]time.Duration, len(pops)), make([]time.Duration, len(pops)), make([]time.Duration, len(pops))
		for i := range pops {
			faultAt[i] = healthy + time.Duration(r.Int64N(int64(3*time.Second)))
			heardAfter[i] = time.Duration(r.Int64N(int64(withdrawAfter - 300*time.Millisecond)))
			clock[i] = time.Duration(r.Int64N(int64(200 * time.Millisecond)))
		}
		if len(pops) > 2 && seed%2 == 0 { // the first POP is heard in time, and the others are late
			faultAt[0], clock[0] = healthy, 0
			for i := 1; i < len(pops); i++ {
				heardAfter[i] += sharedFault - withdrawAfter
			}
		}
		var past [][]Announcement // by tick
		for now := time.Duration(0); now < end; now += tick {
			past = append(past, append([]Announcement(nil), pops...))
			announcing := 0
			for i := range pops {
				s := Situation{State: Ready, Serves: now < faultAt[i], InService: len(pops)}
				for j := range pops {
					heard := past[max(0, now-heardAfter[j])/tick][j]
					if i != j && (heard.Faulty || !heard.Announced) {
						s.NotServing++
					}
					if i != j && heard.Announced {
						s.Announcing++
						if heard.Faulty && faultAt[j]+clock[j] < faultAt[i]+clock[i] {
							s.Before++
						}
					}
				}
				pops[i].Update(s, time.Unix(0, 0).Add(now))
				if pops[i].Announced {
					announcing++
				}
			}
			if now > healthy && 2*announcing < len(pops) {
				t.Fatalf("seed %d: only %d of %d POPs announce the address after %s", seed, announcing, len(pops), now)
			}
			if now+tick >= end && announcing == len(pops) && len(pops) > 2 {
				t.Fatalf("seed %d: all %d POPs go on, though half are enough", seed, announcing)
			}
		}
	}
}
