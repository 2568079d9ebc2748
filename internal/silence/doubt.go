package silence

import (
	"sync/atomic"
	"time"
)

// HarmlessStall is the longest pause of a machine that repeats no read and moves no session, whatever the connect timeout.
const HarmlessStall = time.Second

const (
	probeInterval     = 250 * time.Millisecond
	lateProbeInterval = time.Second
	failuresToEject   = 6           // enough for any ejection; later probes have lateProbeInterval
	maxLost           = time.Minute // then the health checks decide alone, until a client raises the next doubt

	// The first probes may take the connect timeout, for a line with a long queue. The others are
	// limited, so that at most 17 are open at a time.
	patientProbes = 8
	maxProbeTime  = 2 * time.Second
)

// Doubt is one period without an answer. One goroutine calls Next until the doubt has ended.
//
// Its age is the sum of the pauses that Next has asked for. So if the POP itself stalls, no backend is blamed for that.
type Doubt struct {
	state       *State
	stage       atomic.Int32
	wasAnswered atomic.Bool

	begins           [Lost + 1]time.Duration // the age at which each stage begins
	age, nextProbe   time.Duration
	probes, failures int
}

// Step says what to do for a doubt now.
type Step struct {
	Probe time.Duration // the time limit of a probe to send; 0: none
	Fails bool          // count a failed connect
	Pause time.Duration // until the next step
}

// LostAfter returns the length of a silence that is no harmless stall. timeout is that of a connect.
func (s *State) LostAfter(timeout time.Duration) time.Duration {
	patience := s.Patience()
	return max(timeout, 2*patience, HarmlessStall+probeInterval+patience)
}

// BeginDoubt is called when a packet has had no answer for the patience. It returns nil if there is a doubt already.
func (s *State) BeginDoubt(timeout time.Duration) *Doubt {
	patience := s.Patience()
	d := &Doubt{state: s, age: patience}
	d.begins = [...]time.Duration{Silent: 2 * patience, TimedOut: max(timeout, 2*patience), Lost: s.LostAfter(timeout)}
	d.stage.Store(int32(InDoubt))
	if !s.doubt.CompareAndSwap(nil, d) {
		return nil
	}
	return d
}

// Next returns the next step, or false if the doubt has ended.
func (d *Doubt) Next() (step Step, goesOn bool) {
	if d.age > d.begins[Lost]+maxLost {
		d.End()
	}
	if d.state.doubt.Load() != d {
		return Step{}, false
	}
	stage := InDoubt
	for stage < Lost && d.age >= d.begins[stage+1] {
		stage++
	}
	d.stage.Store(int32(stage))
	if d.age >= d.nextProbe || d.age == d.begins[Lost] {
		step = d.probe(stage)
	}
	next := d.nextProbe
	if stage < Lost {
		next = min(next, d.begins[stage+1])
	}
	step.Pause, d.age = next-d.age, next
	return step, true
}

func (d *Doubt) probe(stage Stage) Step {
	step := Step{Probe: d.begins[TimedOut], Fails: stage == Lost}
	if d.probes++; d.probes > patientProbes {
		step.Probe = min(step.Probe, maxProbeTime)
	}
	if step.Fails {
		d.failures++
	}
	if d.nextProbe = d.age + probeInterval; d.failures >= failuresToEject {
		d.nextProbe = d.age + lateProbeInterval
	}
	return step
}

// End ends the doubt without an answer. It is safe for concurrent use.
func (d *Doubt) End() { d.state.doubt.CompareAndSwap(d, nil) }

// ShouldReadmit reports whether the doubt has counted failed connects, and an answer has then ended it.
func (d *Doubt) ShouldReadmit() bool { return d.failures > 0 && d.wasAnswered.Load() }
