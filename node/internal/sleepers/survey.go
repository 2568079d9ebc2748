package sleepers

import (
	"context"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/questions"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/wake"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

const (
	// maxSurveyed is the number of backends in one question, so that it fits into a message.
	maxSurveyed = 200
	// joinTime is the time in which a new process expects to find the POPs that are missing.
	joinTime = 30 * time.Second
)

// surveyor asks all POPs how they use some backends.
type surveyor struct {
	router  *route.Router
	pops    poplist.Source
	ask     questions.Ask[[]string, []wake.Usage]
	started time.Time
}

func newSurveyor(router *route.Router, x *questions.Exchange, pops poplist.Source) surveyor {
	s := surveyor{router: router, pops: pops, started: time.Now()}
	s.ask = questions.Add(x, "usage", "usage", func(_ context.Context, _ string, ids []string) ([]wake.Usage, error) {
		return s.ownUsage(ids), nil
	})
	return s
}

// ownUsage returns this POP's use of each backend, or nil if it does not know that now.
func (s surveyor) ownUsage(ids []string) (all []wake.Usage) {
	for _, id := range ids {
		usage, isKnown := s.router.Usage(id)
		if !isKnown {
			return nil
		}
		all = append(all, usage)
	}
	return all
}

// survey returns the sums of all live POPs by ID. It leaves out the backends about which one of them has not answered.
func (s surveyor) survey(ctx context.Context, ids []string) map[string]wake.Usage {
	pops, sums := s.pops.POPs(), map[string]wake.Usage{}
	if isJoining := len(pops.Missing) > 0 && time.Since(s.started) < joinTime; isJoining || pops.LacksRoster {
		return nil
	}
	for some := range slices.Chunk(ids, maxSurveyed) {
		for i, sum := range s.sum(ctx, pops, some) {
			sums[some[i]] = sum
		}
	}
	return sums
}

// sum asks one question. It returns nil if an answer is missing or invalid. A POP that does not know the question sends an empty one.
func (s surveyor) sum(ctx context.Context, pops *poplist.List, ids []string) []wake.Usage {
	answers, _ := s.ask(ctx, pops.Alive, ids)
	sums := s.ownUsage(ids)
	for _, p := range pops.Alive {
		if len(answers[p.Name]) != len(ids) {
			return nil
		}
		for i := range sums {
			usage := answers[p.Name][i]
			if !usage.IsValid() {
				return nil
			}
			sums[i] = sums[i].Plus(usage)
		}
	}
	return sums
}

// unasked returns the names of the silent POPs if they are half of the mesh, and otherwise nil. A POP that has stopped
// cleanly has no clients, so it does not count.
func unasked(pops *poplist.List) []string {
	if len(pops.Alive) == len(pops.Peers)+len(pops.Missing) {
		return nil
	}
	silent := slices.DeleteFunc(pops.Names(), func(name string) bool { return pops.IsAlive(name) || slices.Contains(pops.Stopped, name) })
	if !wake.MissesHalf(len(pops.Alive), len(silent)) {
		return nil
	}
	return silent
}

// cutOffTest returns a function that reports whether one of the silent POPs can connect to a backend.
func cutOffTest(pops *poplist.List, silent []string) func(*mesh.Backend) bool {
	return func(b *mesh.Backend) bool {
		return slices.ContainsFunc(silent, func(name string) bool {
			p, isKnown := pops.Get(name)
			mayBeInRegion := !isKnown && mesh.ReachIsRegion(b.At)
			return b.At == "" || mayBeInRegion || mesh.Reaches(b.At, name, p.Region)
		})
	}
}
