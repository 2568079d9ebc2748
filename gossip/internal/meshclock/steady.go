package meshclock

import (
	"slices"
	"time"
)

// steadyClock is this machine's clock without jumps. It starts with the machine's time and then
// counts the time that passes. Other POPs see this clock, so mesh time does not jump when
// the machine's clock is set. Its values are limited to those that frames can carry. Guarded by
// Clock.mu.
type steadyClock struct {
	startedAt   time.Time // with a monotonic reading
	startMicros int64     // time at startedAt, in µs since 1970
}

const (
	maxFreeStep    = 100 * time.Millisecond // larger corrections need a peer whose clock agrees
	clockTolerance = time.Second            // up to this difference two clocks agree
)

// maxSteadyMicros is below MaxMicros, so that the clock can go on for years. If it stopped at the
// limit, all other clocks would seem to run ahead.
const maxSteadyMicros = MaxMicros - 1<<48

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
