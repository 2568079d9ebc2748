package gossip

import (
	"slices"
	"time"
)

// clockSamples are the last measurements of a peer's clock. The one with the shortest round
// trip is the most precise (Mills, RFC 5905 §10: clock filter).
type clockSamples struct {
	list []clockSample // newest last
}

type clockSample struct {
	rtt    time.Duration
	offset time.Duration // the peer's clock minus this POP's
}

const (
	maxClockSamples = 8
	maxClockDrift   = 100 * time.Millisecond // between two correct clocks, while the samples are kept
)

// newClockSample returns the offset of a clock that showed remote half a round trip ago, when
// this POP's clock now shows local. Both are in µs.
func newClockSample(remote, local int64, rtt time.Duration) clockSample {
	return clockSample{rtt: rtt, offset: time.Duration(clampClock(remote)-clampClock(local))*time.Microsecond + rtt/2}
}

// add adds a sample. Each offset is wrong by at most half a round trip. If the new one and the
// best one differ by more than that, one of the clocks was set, and add drops the old samples.
func (c *clockSamples) add(s clockSample) {
	if best, ok := c.best(); ok && (s.offset-best.offset).Abs() > (s.rtt+best.rtt)/2+maxClockDrift {
		c.list = nil
	}
	if len(c.list) == maxClockSamples {
		c.list = c.list[1:]
	}
	c.list = append(c.list, s)
}

// best returns the sample with the shortest round trip, or false if there is none.
func (c clockSamples) best() (clockSample, bool) {
	if len(c.list) == 0 {
		return clockSample{}, false
	}
	return slices.MinFunc(c.list, func(a, b clockSample) int { return int(a.rtt - b.rtt) }), true
}

// medians returns the lower and the upper median of the offsets and 0, which stands for this
// POP's clock. They are equal if the number of clocks is odd.
func medians(offsets []time.Duration) (lower, upper time.Duration) {
	sorted := append([]time.Duration{0}, offsets...)
	slices.Sort(sorted)
	return sorted[(len(sorted)-1)/2], sorted[len(sorted)/2]
}

// steadyClock is this machine's clock without jumps. It starts with the machine's time and then
// counts the time that passes. Other POPs see this clock, so mesh time does not jump when
// the machine's clock is set. Its values are limited to those that frames can carry. Guarded by
// Replicator.mu.
type steadyClock struct {
	startedAt   time.Time // with a monotonic reading
	startMicros int64     // time at startedAt, in µs since 1970
}

const (
	maxFreeStep    = 100 * time.Millisecond // larger corrections need a peer whose clock agrees
	clockTolerance = time.Second            // up to this difference two clocks agree
)

// maxSteadyMicros is below maxClock, so that the clock can go on for years. If it stopped at the
// limit, all other clocks would seem to run ahead.
const maxSteadyMicros = maxClock - 1<<48

func newSteadyClock(raw int64) steadyClock {
	return steadyClock{startedAt: time.Now(), startMicros: min(max(raw, -maxSteadyMicros), maxSteadyMicros)}
}

func (c *steadyClock) micros() int64 { return c.startMicros + time.Since(c.startedAt).Microseconds() }

// correct sets the clock to raw, the machine's clock in µs, if a peer's clock agrees with raw, if
// there are no peers, or if the step is at most maxFreeStep. peerOffsets are the peers' clocks
// minus this one. It returns by how much it has moved the clock.
func (c *steadyClock) correct(raw int64, peerOffsets []time.Duration) (moved time.Duration) {
	if raw < -maxSteadyMicros || raw > maxSteadyMicros {
		return 0
	}
	step := time.Duration(raw-c.micros()) * time.Microsecond
	if step.Abs() < time.Millisecond {
		return 0 // no jump: reading two clocks takes some time
	}
	agrees := func(other time.Duration) bool { return (step - other).Abs() <= clockTolerance }
	if step.Abs() > maxFreeStep && len(peerOffsets) > 0 && !slices.ContainsFunc(peerOffsets, agrees) {
		return 0
	}
	c.startMicros += step.Microseconds()
	return step
}

// Time is the time as a POP knows it.
type Time struct {
	Mesh time.Time     // the lower median of this POP's clock and those of all peers
	Span time.Duration // from the lower to the upper median; 0 if it is more than maxClockDiff
	Raw  time.Time     // this machine's clock, which may be wrong
}

// maxClockDiff is the largest plausible difference. Beyond it, one of the clocks is broken.
const maxClockDiff = 24 * time.Hour

// Time returns mesh time. It uses the last known clocks of all peers, including disconnected
// ones: so mesh time does not jump when the network is partitioned. The clocks of POPs that
// are not connected directly are known from heartbeats.
func (m *Replicator) Time() Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.timeLocked()
}

func (m *Replicator) timeLocked() Time {
	offsets := m.peerOffsetsLocked()
	raw := m.cfg.Now()
	if m.correctClockLocked(raw, offsets) {
		offsets = m.peerOffsetsLocked()
	}
	lower, upper := medians(offsets)
	t := Time{Mesh: time.UnixMicro(m.steadyClock.micros()).Add(lower), Raw: raw}
	if span := upper - lower; span <= maxClockDiff {
		t.Span = span
	}
	return t
}

// correctClockLocked calls steadyClock.correct, and reports whether the clock has moved. The peers' clocks stay.
func (m *Replicator) correctClockLocked(raw time.Time, peerOffsets []time.Duration) bool {
	moved := m.steadyClock.correct(raw.UnixMicro(), peerOffsets)
	if moved == 0 {
		return false
	}
	for _, p := range m.peers {
		p.clock.shift(-moved)
		p.heartbeat.clockOffset -= moved
		if p.stream != nil && moved.Abs() > clockTolerance {
			p.stream.reportClockMoved()
		}
	}
	return true
}

// shift adds delta to all offsets, after this POP's clock was corrected by -delta.
func (c *clockSamples) shift(delta time.Duration) {
	for i := range c.list {
		c.list[i].offset += delta
	}
}

// peerOffsetsLocked returns the known clocks of peers minus this POP's clock.
func (m *Replicator) peerOffsetsLocked() (offsets []time.Duration) {
	for _, p := range m.peers {
		if offset, known := p.clockOffset(); known {
			offsets = append(offsets, offset)
		}
	}
	return offsets
}

// clockOffset returns the peer's clock minus this POP's clock, or false if it is not known. While
// there is a stream, its samples count more than heartbeats.
func (p *peer) clockOffset() (offset time.Duration, known bool) {
	best, ok := p.clock.best()
	if p.heartbeat.clockKnown && (p.stream == nil || !ok) {
		return p.heartbeat.clockOffset, true
	}
	return best.offset, ok
}

// Offset returns mesh time minus this machine's clock.
func (m *Replicator) Offset() time.Duration {
	t := m.Time()
	return t.Mesh.Sub(t.Raw.Round(0))
}

// ClockKnown reports whether the clock of any other POP is known.
func (m *Replicator) ClockKnown() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.peerOffsetsLocked()) > 0
}
