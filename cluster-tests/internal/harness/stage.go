package harness

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// Stage runs a scenario step by step. It has the POPs by name, what was done to
// them, and the goroutines that write and connect meanwhile.
type Stage struct {
	T         testing.TB
	Substrate Substrate
	seed      uint64
	Rand      *rand.Rand

	Mesh           *Mesh
	POPs           map[string]*POP // by region
	down           map[string]bool // POPs whose process does not run, or is paused
	mayHaveRefused map[string]bool // POPs that may have refused clients
	backends       map[string]netip.AddrPort
	Recorder       *Recorder
	began          time.Time

	mu          sync.Mutex
	timeline    []string
	clientErrs  map[string]error // the first failure of each POP's clients
	backendDied time.Time        // when a backend last died; in the future while one is being stopped

	writers, clients *workerGroup
	verdicts         *verdicts
}

// workerGroup is a group of goroutines that run until stop is called.
type workerGroup struct {
	end context.CancelFunc
	all sync.WaitGroup
}

// stop ends the goroutines and waits for them. A nil group has none.
func (c *workerGroup) stop() {
	if c != nil {
		c.end()
		c.all.Wait()
	}
}

func NewStage(t testing.TB, on Substrate, seed uint64) *Stage {
	s := &Stage{
		T: t, Substrate: on, seed: seed, Rand: rand.New(rand.NewPCG(seed, 1)), POPs: map[string]*POP{}, down: map[string]bool{}, mayHaveRefused: map[string]bool{}, clientErrs: map[string]error{},
		began: time.Now(), Recorder: &Recorder{began: time.Now()},
	}
	t.Cleanup(s.stopWorkers)
	return s
}

func (s *Stage) stopWorkers() {
	s.writers.stop()
	s.clients.stop()
}

// failureReport returns the report of a failed scenario: its seed, the number of
// writes, the timeline and a line of state per POP.
func (s *Stage) failureReport() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := fmt.Sprintf("seed %d; %s; timeline:\n  %s", s.seed, s.Recorder.Counts(), strings.Join(s.timeline, "\n  "))
	if s.Mesh != nil {
		all += States(s.Mesh.POPs...)
	}
	return all
}

// AddToTimeline adds a line to the timeline.
func (s *Stage) AddToTimeline(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.timeline = append(s.timeline, fmt.Sprintf("%8.3fs ", time.Since(s.began).Seconds())+fmt.Sprintf(format, args...))
}

// Play runs the steps. The first one that fails ends the test.
func (s *Stage) Play(name string, steps []Step) {
	s.T.Helper()
	defer func() {
		if s.T.Failed() { // while the POPs still run
			s.stopWorkers()
			s.T.Log(s.failureReport())
		}
	}()
	for _, step := range steps {
		s.AddToTimeline("%s", step)
		if err := s.RunStep(step.Words); err != nil {
			s.T.Fatalf("%s:%d: %s: %v", name, step.line, step, err)
		}
	}
}

// PlayLines is Play for lines of text.
func (s *Stage) PlayLines(lines ...string) {
	s.T.Helper()
	steps, err := ParseScript(strings.Join(lines, "\n"))
	if err != nil {
		s.T.Fatal(err)
	}
	s.Play(s.T.Name(), steps)
}

// RunStep does one step.
func (s *Stage) RunStep(words []string) error {
	switch words[0] {
	case "within":
		if len(words) < 3 {
			return errors.New("within what time what?")
		}
		limit, err := time.ParseDuration(words[1])
		if err != nil {
			return err
		}
		began := time.Now()
		if err := WaitFor(TimeLimit(s.T, limit), func() error { return s.RunStep(words[2:]) }); err != nil {
			return err
		}
		s.AddToTimeline("  after %s", time.Since(began).Round(time.Millisecond))
		return nil
	case "!":
		if len(words) < 2 {
			return errors.New("! what?")
		}
		err := s.RunStep(words[1:])
		if err == nil {
			return errors.New("it holds")
		}
		s.AddToTimeline("  as expected: %.200s", err)
		return nil
	}
	w, ok := vocabulary()[words[0]]
	if !ok {
		return fmt.Errorf("unknown word; known are within, ! and %s", strings.Join(SortedKeys(vocabulary()), ", "))
	}
	if s.Mesh == nil && words[0] != "start" && words[0] != "needs" {
		return errors.New("nothing runs yet: start comes first")
	}
	args := words[1:]
	if len(args) < w.minArgs || w.maxArgs >= 0 && len(args) > w.maxArgs {
		return fmt.Errorf("usage: %s %s", words[0], w.usage)
	}
	return w.do(s, args)
}

// pop returns the POP with this name.
func (s *Stage) pop(name string) (*POP, error) {
	if p := s.POPs[name]; p != nil {
		return p, nil
	}
	return nil, fmt.Errorf("no POP %q; there are %s", name, strings.Join(SortedKeys(s.POPs), ", "))
}

// eachPOP calls do for the POPs with these names, until one fails. The name "all"
// alone means all POPs.
func (s *Stage) eachPOP(names []string, do func(name string, p *POP) error) error {
	if slices.Equal(names, []string{"all"}) {
		names = s.Names()
	}
	for _, name := range names {
		p, err := s.pop(name)
		if err == nil {
			err = do(name, p)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

// Names returns the names of all POPs, which are their regions, in the order in
// which they were added.
func (s *Stage) Names() []string {
	names := make([]string, len(s.Mesh.POPs))
	for i, p := range s.Mesh.POPs {
		names[i] = p.Setting("EDGEPROXY_REGION")
	}
	return names
}

// runningPOPs returns the POPs that are not stopped, killed or paused.
func (s *Stage) runningPOPs() (pops []*POP) {
	for _, name := range s.Names() {
		if !s.down[name] {
			pops = append(pops, s.POPs[name])
		}
	}
	return pops
}

func (s *Stage) number(name string) int { return slices.Index(s.Names(), name) }
