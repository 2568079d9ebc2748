package readiness

// hungAfter is the number of checks after which a test write counts as hung.
const hungAfter = 5

// diskState is what test writes have shown.
type diskState uint8

const (
	diskUnknown  diskState = iota
	diskResponds           // also with an error
	diskHangs
)

// diskTest tells a hung disk from a deadlock. It has at most one write in flight.
type diskTest struct {
	done    chan struct{} // of that write, or nil
	checks  int           // since it began
	hasHung bool          // a write has hung, and none has ended in time since then
}

// check returns the state of the disk, and begins a write if there is none. It does not block. The end of a write
// that has hung proves nothing, because the loops that have waited with it need time to go on.
func (t *diskTest) check(write func()) diskState {
	if t.done == nil {
		done := make(chan struct{})
		t.done, t.checks = done, 0
		go func() {
			defer close(done)
			write()
		}()
	}
	select {
	case <-t.done:
		t.done, t.hasHung = nil, t.checks >= hungAfter
		if !t.hasHung {
			return diskResponds
		}
	default:
		t.checks++
	}
	if t.hasHung || t.checks >= hungAfter {
		return diskHangs
	}
	return diskUnknown
}
