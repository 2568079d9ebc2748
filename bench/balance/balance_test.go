//go:build slow

package main

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestTargets in three scenarios; "go run ./bench/balance" plays all of them.
func TestTargets(t *testing.T) {
	needs.Slow(t)
	played := 0
	for _, name := range []string{"S=1 P3 B9 R3", "S=1 backend 0 dies and returns", "S=1 rho 1.3: above hard"} {
		for _, sc := range scenarios {
			if sc.name != name {
				continue
			}
			played++
			t.Run(strings.ReplaceAll(name, " ", "_"), func(t *testing.T) {
				t.Parallel()
				if r := runAll(sc, 11, 2); r.missedTargets(sc) != "" {
					t.Errorf("%s: %+v", r.missedTargets(sc), r)
				}
			})
		}
	}
	if played != 3 {
		t.Errorf("%d scenarios of 3", played)
	}
}

// TestSameSeedSameRun: a figure that is off can be looked into.
func TestSameSeedSameRun(t *testing.T) {
	sc := scenarios[5]
	sc.window = sc.warmUp / 2
	if a, b := run(sc, 3), run(sc, 3); a != b {
		t.Errorf("%+v, then %+v", a, b)
	}
}

func TestBursts(t *testing.T) {
	for _, b := range bursts[:3] {
		if fewest, most, met := b.admitted(1, 1); !met {
			t.Errorf("%s: %d to %d got in", b.name, fewest, most)
		}
	}
}

func TestShortRequests(t *testing.T) {
	s := site{pops: 3, backends: 6, load: 0.7, slowBackend: true, busyPOP: true, burst: 200}
	if p99, ratio := s.compare(1, 1); ratio > tolerance {
		t.Errorf("p99 of %v ms: ours is %.2f of the best other one", p99, ratio)
	}
}

func TestLargeMesh(t *testing.T) {
	for name, m := range map[string]mode{"burst at all": atPOP, "burst at 1": withRights, "burst at 5": usual, "fault: lender dies, burst": usual} {
		c := largeCases[slices.IndexFunc(largeCases, func(c largeCase) bool { return c.name == name })]
		if r := c.run(40, m, 1); !c.meetsTarget(40, m, r) {
			t.Errorf("%s, %s: %+v", name, m, r)
		}
	}
	fewSlots := largeCase{limit: 10, offered: 5, length: requestLength}
	if r := fewSlots.run(12, usual, 1); !fewSlots.meetsTarget(12, usual, r) {
		t.Errorf("more POPs than slots: %+v", r)
	}
	if times := newRateMesh(40).roam(rand.New(rand.NewPCG(1, 9))); times > 1.3 {
		t.Errorf("a client that goes from POP to POP gets %.1f times the limit", times)
	}
	if took := newRateMesh(100).spreadBan(); took > banTarget {
		t.Errorf("a ban reaches 100 POPs after %v", took)
	}
}
