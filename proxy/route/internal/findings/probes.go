package findings

import "sync/atomic"

const (
	quickProbes = 2 // closed at once, before clients are held back
	slowProbes  = 3 // closed slowly in a row, before clients return; fewer may come from a busy forwarder
	quietProbes = 2 // between a failed client and the next last try, so that one of them begins after that client
)

// probes records how a hollow backend has closed the POP's own connections.
type probes struct {
	quick        atomic.Int32 // closed at once, since the backend's last answer
	wasIdle      atomic.Bool  // it had no connection during the last of these
	slowInRow    atomic.Int32
	sinceFailure atomic.Int32 // all since it last closed a client without a byte
}

// ClosedProbeAtOnce records a probe that a dead or a full server has closed. wasIdle says that the backend had no connection.
func (r *Record) ClosedProbeAtOnce(wasIdle bool) {
	p := &r.change().probes
	p.sinceFailure.Add(1)
	p.slowInRow.Store(0)
	p.wasIdle.Store(wasIdle)
	p.quick.Add(1)
}

// ClosedProbeSlowly records a probe that may have met the timeout of a working server.
func (r *Record) ClosedProbeSlowly() {
	p := &r.change().probes
	p.sinceFailure.Add(1)
	if p.slowInRow.Add(1) >= slowProbes {
		p.quick.Store(0)
	}
}

// ConfirmHollow records a verdict that needs no further probe.
func (r *Record) ConfirmHollow() {
	r.ClosedProbeAtOnce(true)
	r.change().probes.quick.Store(quickProbes)
}

// ClosesOnAll reports whether the backend closes on clients, and closes probes at once.
func (r *Record) ClosesOnAll() bool {
	return r.ClosesOnClients() && r.read().probes.quick.Load() >= quickProbes
}

// ClosesWhileIdle reports whether the backend closes on all, and has done so without being full.
func (r *Record) ClosesWhileIdle() bool { return r.ClosesOnAll() && r.read().probes.wasIdle.Load() }

// IsWorthLastTry reports whether no client has just confirmed the probes. Without that pause, failing
// clients would overlap at a dead backend, and no probe would find it idle.
func (r *Record) IsWorthLastTry() bool { return r.read().probes.sinceFailure.Load() >= quietProbes }
