package reactor

import "time"

// Limits for how long a worker polls before it sleeps. Waking a thread takes several
// microseconds and, on a busy machine, the thread loses its place in the run queue.
const (
	minPolls    = 3 // before each sleep; on a busy machine other threads run in between
	firstWindow = 10 * time.Microsecond
	maxWindow   = 50 * time.Microsecond
	oftenWithin = time.Millisecond
)

// Polling decides how long to poll before sleeping, as Linux does for virtual machines
// (docs.kernel.org/virt/kvm/halt-polling.html). The time grows after each sleep that was so
// short that polling would have avoided it, and drops to zero after a long one. The zero
// value is ready to use.
type Polling struct {
	window time.Duration
	often  bool
}

// Enough reports whether to stop polling and sleep, after the given number of polls. since
// returns how long the caller has been polling. It is only called if that matters.
func (p *Polling) Enough(polls int, since func() time.Duration) bool {
	return polls >= minPolls && (p.window == 0 || since() >= p.window)
}

// Often reports whether the last sleep was shorter than a millisecond.
func (p *Polling) Often() bool { return p.often }

// Slept adapts the polling time to the length of the last sleep.
func (p *Polling) Slept(d time.Duration) {
	p.often = d < oftenWithin
	if d >= maxWindow {
		p.window = 0
		return
	}
	p.window = min(max(2*p.window, firstWindow), maxWindow)
}
