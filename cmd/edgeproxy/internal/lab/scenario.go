package lab

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// Invariant is a condition that must hold, with its result.
type Invariant struct {
	Name   string `json:"name"`
	OK     bool   `json:"ok"`
	Detail string `json:"detail,omitempty"`
}

// Fault is a step that the lab has run.
type Fault struct {
	At      float64 `json:"at_s"` // seconds since the start of the lab
	What    string  `json:"what"`
	Seconds float64 `json:"seconds"` // time until the expected effect was seen
}

// scenario runs steps and checks their effects. Each check first waits until the expected effect is
// there, so that a slow machine does not make it fail. The result depends on the connections that
// were counted.
type scenario struct {
	testbed        *testbed
	stats          *stats
	traffic        *traffic
	rand           *rand.Rand
	say            func(format string, args ...any)
	start          time.Time
	backendsPerPOP int // backends that join starts in a new region

	// These are used only by the goroutine that runs the steps.
	partition *partition              // nil if no POP is cut off
	drained   map[geo.Region]*counter // drained regions, with the clients that they get by mistake

	mu          sync.Mutex
	faults      []Fault
	invariants  []Invariant
	fullShareAt map[string]time.Time // when a revived or undrained backend has its full share of clients
	returning   map[string]*counter  // revived backends that must still get clients
}

// minClients is the number of served connections that a check waits for.
const minClients = 25

// runStep runs one step and checks its effects. It returns an error if the step is impossible. If
// the step does not have the expected effect, an invariant fails.
func (s *scenario) runStep(ctx context.Context, step Step) error {
	start := time.Now()
	what, err := s.execute(ctx, step)
	if err != nil {
		return fmt.Errorf("%s: %w", step, err)
	}
	if what != "" && ctx.Err() == nil {
		s.mu.Lock()
		s.faults = append(s.faults, Fault{At: seconds(start.Sub(s.start)), What: what, Seconds: seconds(time.Since(start))})
		s.mu.Unlock()
	}
	return nil
}

func (s *scenario) execute(ctx context.Context, step Step) (what string, err error) {
	switch step.Verb {
	case "kill":
		if p := s.testbed.pop(step.arg(0)); p != nil {
			return s.killPOP(ctx, p)
		}
		return s.kill(ctx, step.arg(0))
	case "revive":
		return s.revive(ctx, step.arg(0))
	case "rush":
		return s.rush(ctx)
	case "break":
		return s.breakWeb(ctx, step.arg(0))
	case "cut":
		return s.cut(ctx, step.arg(0))
	case "heal":
		return s.heal(ctx, step.arg(0))
	case "weight":
		n, _ := strconv.ParseInt(step.arg(1), 10, 64) // check has validated it; 0 means that weight chooses one
		return s.weight(ctx, step.arg(0), n)
	case "drain":
		return s.drain(ctx, step.arg(0))
	case "undrain":
		return s.undrain(ctx, step.arg(0))
	case "maintain":
		return s.maintain(ctx, step.arg(0))
	case "enable":
		return s.enable(ctx, step.arg(0))
	case "join":
		return s.join(ctx, step.arg(0))
	}
	d, err := step.duration()
	loops.Sleep(ctx, d)
	return "", err
}

// toggle returns the step for a key of the user. If the fault of the step exists already, it returns
// the step that ends the fault.
func (s *scenario) toggle(step Step) Step {
	switch {
	case step.Verb == "kill" && slices.ContainsFunc(s.testbed.allBackends(), func(b *backend) bool { return !b.alive() }):
		step.Verb = "revive"
	case step.Verb == "cut" && slices.ContainsFunc(s.testbed.allPOPs(), func(p *pop) bool { return s.testbed.network.isCut(p.name) }):
		step.Verb = "heal"
	case step.Verb == "drain" && len(s.drained) > 0:
		step.Verb = "undrain"
	case step.Verb == "maintain" && slices.ContainsFunc(s.testbed.allPOPs(), func(p *pop) bool { return p.inMaintenance.Load() }):
		step.Verb = "enable"
	}
	return step
}

// record records the result of a check and prints it with Config.Say.
func (s *scenario) record(name string, ok bool, format string, args ...any) {
	detail := fmt.Sprintf(format, args...)
	word := "ok"
	if !ok {
		word = "FAIL"
	}
	s.say("%s: %s (%s)", word, name, detail)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.invariants = append(s.invariants, Invariant{name, ok, detail})
}

// results returns copies of the steps and invariants that were recorded so far.
func (s *scenario) results() ([]Fault, []Invariant) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.faults), slices.Clone(s.invariants)
}

// waitServed waits until a counter has counted n connections that were served.
func waitServed(ctx context.Context, clients *counter, n int) error {
	_, err := waitUntil(ctx, maxWait, func() bool { ok, _ := clients.totals(); return ok >= n })
	return err
}

// choose returns a random element, which depends on the seed. It returns false if there is none.
func choose[T any](s *scenario, all []T) (t T, ok bool) {
	if len(all) == 0 {
		return t, false
	}
	return all[s.rand.IntN(len(all))], true
}

// chooseWriter returns a POP to write on that is not cut off. If possible it is outside the given
// region, so that the change must reach another POP to have an effect.
func (s *scenario) chooseWriter(region geo.Region) (*pop, error) {
	var near, far []*pop
	for _, p := range s.testbed.allPOPs() {
		switch {
		case s.testbed.network.isCut(p.name):
		case p.region == region:
			near = append(near, p)
		default:
			far = append(far, p)
		}
	}
	if p, ok := choose(s, far); ok {
		return p, nil
	}
	if p, ok := choose(s, near); ok {
		return p, nil
	}
	return nil, fmt.Errorf("every POP is cut off: reconnect a POP with \"heal\" earlier in the lab script")
}

func seconds(d time.Duration) float64 { return float64(d.Milliseconds()) / 1000 }
