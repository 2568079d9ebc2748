package replication

import (
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

var nemesisSeed = flag.Uint64("seed", 0, "of TestNemesis; 0 takes CLUSTERTESTS_SEED")

// TestNemesis causes random faults in a mesh while clients connect and rows are
// written. POPs are killed, paused, restarted and upgraded, and get wrong clocks and
// full disks. Links are cut in many ways, lose packets and delay them. Then all
// faults end, and soon all POPs must have the same rows, with none lost, resurrected
// or invented.
//
//	EDGEPROXY_TEST=all go test ./cluster-tests/replication -run Nemesis -seed 7 -minutes 5
//	EDGEPROXY_TEST=all EDGEPROXY_FANOUT_LIMIT=2 go test ./cluster-tests/replication -run Nemesis
//
// The faults are steps of a scenario, in an order that the seed decides, so that a
// failure can be turned into a scenario. Their exact times are not decided by the
// seed: two runs with one seed are similar, not equal.
func TestNemesis(t *testing.T) {
	needs.Declare(t, needs.Time)
	lasts := cmp.Or(time.Duration(*harness.Minutes*float64(time.Minute)), time.Duration(harness.Rounds(5, 60))*time.Second)
	playNemesis(t, cmp.Or(*nemesisSeed, harness.SeedOf(t)), lasts)
}

// TestNemesisVariant plays three further seeds side by side.
func TestNemesisVariant(t *testing.T) {
	needs.Declare(t, needs.Variant, needs.Machine)
	for i := range uint64(3) {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			needs.Declare(t)
			playNemesis(t, harness.SeedOf(t)+1+i, 2*time.Minute)
		})
	}
}

func playNemesis(t *testing.T, seed uint64, lasts time.Duration) {
	t.Logf("-seed %d", seed)
	s := harness.NewStage(t, newSubstrate(t, seed, true), seed)
	n := &nemesis{Stage: s, interval: min(lasts/10, 4*time.Second), repairSteps: map[string]string{}}
	n.PlayLines(fmt.Sprintf("start %d", harness.Rounds(3, 5)), "backends", "serving", "writing", "writes 20")
	for end := time.Now().Add(lasts); time.Now().Before(end); {
		n.nextFault()
		<-time.After(n.interval/4 + time.Duration(s.Rand.Int64N(int64(n.interval))))
	}
	healed := time.Now()
	n.repairAll()
	s.AddToTimeline("all is healed")
	// A POP that has just been started takes longest.
	n.PlayLines("within 30s together", "quiet")
	whole := time.Since(healed)
	n.PlayLines("within 10s equal")
	t.Logf("seed %d: %d strikes in %s; a mesh again %s after healing, equal %s after that; %s",
		seed, n.faultCount, lasts, whole.Round(time.Millisecond), (time.Since(healed) - whole).Round(time.Millisecond), s.Recorder.Counts())
	n.PlayLines("no-loss", "served")
	for _, name := range s.Names() {
		n.PlayLines("connect " + name + " gets *")
	}
}

// nemesis chooses the next fault, and knows which faults there are now.
type nemesis struct {
	*harness.Stage
	interval    time.Duration
	repairSteps map[string]string // the step that ends the fault of a POP, by the POP's name
	linksFaulty bool              // some links have faults
	skewed      string            // the POP whose clock is wrong; only one, because the majority of clocks decides
	faultCount  int
}

// nextFault causes a fault, or ends one.
func (n *nemesis) nextFault() {
	n.T.Helper()
	n.faultCount++
	switch well := n.healthyPOPs(); {
	case n.linksFaulty && n.Rand.IntN(3) == 0:
		n.PlayLines("heal")
		n.linksFaulty = false
	case len(n.repairSteps) > 0 && (n.Rand.IntN(2) == 0 || len(well) < 2):
		n.repair(pickRandom(n.Rand, harness.SortedKeys(n.repairSteps)))
	case n.Rand.IntN(2) == 0 && n.Substrate.Refuses("cut") == "":
		n.injectLinkFault()
	default:
		n.injectPOPFault(pickRandom(n.Rand, well))
	}
}

// healthyPOPs returns the names of the POPs that are not in n.repairSteps.
func (n *nemesis) healthyPOPs() []string {
	return slices.DeleteFunc(n.Names(), func(name string) bool { return n.repairSteps[name] != "" })
}

func pickRandom(r *rand.Rand, of []string) string { return of[r.IntN(len(of))] }

func (n *nemesis) injectPOPFault(name string) {
	n.T.Helper()
	kind := pickRandom(n.Rand, []string{"kill", "kill", "stop", "pause", "restart", "upgrade", "skew", "disk"})
	switch {
	case kind == "kill" || kind == "stop":
		n.PlayLines(kind + " " + name)
		n.repairSteps[name] = "run " + name
	case kind == "upgrade" && n.Substrate.Refuses("upgrade") == "":
		n.PlayLines("upgrade " + name)
	case kind == "pause":
		n.PlayLines("pause " + name)
		n.repairSteps[name] = "resume " + name
	case kind == "skew" && n.Substrate.Refuses("skew") == "":
		if n.skewed != "" {
			name = n.skewed
		}
		if n.repairSteps[name] != "" {
			return
		}
		by := time.Duration(n.Rand.Int64N(int64(2*time.Minute))) - time.Minute
		if n.skewed != "" {
			by, n.skewed = 0, ""
		} else {
			n.skewed = name
		}
		n.PlayLines(fmt.Sprintf("skew %s %s", name, by), "restart "+name)
	case kind == "disk" && n.Substrate.Refuses("disk") == "":
		n.PlayLines("fill-disk " + name)
		n.repairSteps[name] = "free-disk " + name
	default:
		n.PlayLines("restart " + name)
	}
}

func (n *nemesis) injectLinkFault() {
	n.T.Helper()
	n.linksFaulty = true
	names := n.Names()
	n.Rand.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	all := strings.Join(names, " ")
	half := len(names) / 2
	halves := "cut " + strings.Join(names[:half], " ") + " from " + strings.Join(names[half:], " ")
	switch n.Rand.IntN(7) {
	case 0:
		n.PlayLines(halves)
	case 1:
		n.PlayLines("cut " + names[0] + " from " + strings.Join(names[1:], " "))
	case 2: // a ring: each POP sees only its two neighbours
		for i := range names {
			for j := i + 2; j < len(names); j++ {
				if i > 0 || j < len(names)-1 {
					n.PlayLines("cut " + names[i] + " from " + names[j])
				}
			}
		}
	case 3:
		n.PlayLines("cut " + names[0] + " to " + names[1])
	case 4: // flapping
		for range 3 {
			n.PlayLines(halves)
			<-time.After(n.interval / 4)
			n.PlayLines("heal")
			<-time.After(n.interval / 8)
		}
	case 5:
		n.PlayLines(fmt.Sprintf("lose %d %s from %s", 5+n.Rand.IntN(40), all, all))
	case 6:
		n.PlayLines(fmt.Sprintf("delay %dms %s from %s", 10+n.Rand.IntN(200), all, all))
	}
}

func (n *nemesis) repair(name string) {
	n.T.Helper()
	n.PlayLines(n.repairSteps[name])
	delete(n.repairSteps, name)
}

func (n *nemesis) repairAll() {
	n.T.Helper()
	n.PlayLines("heal")
	for _, name := range harness.SortedKeys(n.repairSteps) {
		n.repair(name)
	}
}
