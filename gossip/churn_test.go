package gossip

import (
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt/retirement"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

var churnSeeds = flag.Uint64("churn-seeds", 3, "number of seeds of TestChurn")

const churnLength = 120

// churnSteps has frequent steps several times.
var churnSteps = strings.Fields(`pass pass pass pass create delete delete retire retire retire retire-all cut cut heal wait stop backup restore replace`)

// TestChurn retires heads on all sides of partitions, also those of live POPs, while POPs return from old disks and backups.
//
//	go test ./gossip -run TestChurn -seed 17 -churn-seeds 1 -mesh-log
func TestChurn(t *testing.T) {
	needs.Slow(t)
	for s := *seed; s < *seed+*churnSeeds; s++ {
		t.Run(fmt.Sprint("seed=", s), func(t *testing.T) { runFleet(t, s, (*fleet).churn) })
	}
}

func (f *fleet) churn() {
	for range 4 {
		f.add(0)
	}
	for range churnLength {
		step, p := churnSteps[f.random.IntN(len(churnSteps))], f.pops[f.random.IntN(len(f.pops))]
		if *verbose {
			fmt.Println(time.Now().Format("04:05.0"), step, p.name, p.side)
		}
		f.take(step, p)
		time.Sleep(time.Duration(f.random.ExpFloat64() * float64(time.Second)))
	}
	for _, p := range f.pops {
		p.start()
	}
	f.heal()
	f.settle()
	f.pops[0].collect()
	f.pops[0].retire(f.hasEnded)
	f.expectNoRepairs()
	if heads := f.pops[0].mesh.Heads(); len(heads)-len(retirement.Markers(heads)) > len(f.pops) {
		f.t.Errorf("after %d POPs, the heads are %v", f.made, heads)
	}
}

func (f *fleet) take(step string, p *diskPOP) {
	switch {
	case step == "heal":
		f.heal()
	case step == "cut":
		p.side = f.random.IntN(3)
		f.wire()
	case step == "wait":
		time.Sleep(20 * time.Second)
	case p.isOn():
		p.take(step)
	case f.random.IntN(3) == 0:
		p.start()
	}
}

func (p *diskPOP) take(step string) {
	switch f := p.f; {
	case step == "pass":
		p.passBy(1+f.random.IntN(80), 10)
	case step == "create":
		p.create("b" + f.newName())
	case step == "delete":
		ids := p.backends()
		f.random.Shuffle(len(ids), func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })
		for _, id := range ids[:min(len(ids), 8)] {
			p.delete(id)
		}
	case step == "retire":
		for _, q := range f.running() { // a row can return only if no POP has its delete
			q.collect()
		}
		p.retire(f.hasEnded)
	case step == "retire-all":
		p.collect()
		p.retire(anyOrigin)
	case step == "stop":
		p.stop()
	case step == "backup":
		p.backup = p.readFile()
		p.start()
	case step == "restore" && p.backup != nil && p.hasTwin():
		p.startWith(p.backup)
	case step == "replace" && p.hasTwin():
		f.remove(p)
		f.add(p.side)
	}
}

// hasTwin reports whether another POP has all that p has, so that p's disk may be lost.
func (p *diskPOP) hasTwin() bool {
	synctest.Wait()
	return slices.ContainsFunc(p.f.running(), func(q *diskPOP) bool { return q != p && q.mesh.Heads().Covers(p.mesh.Heads()) })
}
