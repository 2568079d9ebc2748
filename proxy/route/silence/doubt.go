package silence

import (
	"sync/atomic"
	"time"
)

// HarmlessStall is the longest pause of a machine that repeats no read and moves no session, whatever the connect timeout.
const HarmlessStall = time.Second

const (
	minRTO            = 200 * time.Millisecond // Linux's first pause before a retransmission
	probeInterval     = 250 * time.Millisecond
	lateProbeInterval = time.Second
	failuresToEject   = 6           // enough for any ejection; later probes have lateProbeInterval
	maxLost           = time.Minute // then the health checks decide alone, unless a client comes or still waits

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
	probeTime        time.Duration
	age, nextProbe   time.Duration
	probes, failures int
}

// Step says what to do for a doubt now.
type Step struct {
	Probe time.Duration // the time limit of a probe to send; 0: none
	Fails bool          // count a failed connect
	Pause time.Duration // until the next step
}

// Path says how a backend is reached.
type Path struct {
	Timeout time.Duration // of a connect
	IsLink  bool          // through another POP
}

// LostAfter returns the length of a silence that is no harmless stall. It is at least the connect timeout.
func (s *State) LostAfter(p Path) time.Duration {
	nextPacket := HarmlessStall + probeInterval // the latest time of the first one after such a stall
	if p.IsLink {                               // its pings wait for TCP, which doubles the pauses between its retransmissions
		nextPacket = 2*HarmlessStall + minRTO
	}
	patience := s.Patience()
	return max(p.Timeout, 2*patience, nextPacket+patience)
}

// BeginDoubt is called when a packet has had no answer for so long. It returns nil if there is a doubt already.
func (s *State) BeginDoubt(p Path, unanswered time.Duration) *Doubt {
	patience := s.Patience()
	age := min(max(unanswered, patience), patience+TickInterval) // of a longer time, only a part may have been silence
	silentAt := age + patience
	lostAt := max(s.LostAfter(p), silentAt)
	d := &Doubt{state: s, age: age, probeTime: max(p.Timeout, 2*patience)}
	d.begins = [...]time.Duration{Silent: silentAt, TimedOut: lostAt, Lost: lostAt}
	if p.Timeout < HarmlessStall {
		d.begins[TimedOut] = max(p.Timeout, silentAt)
	}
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
	step := Step{Probe: d.probeTime, Fails: stage == Lost}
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
