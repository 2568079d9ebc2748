package marks

import "sync/atomic"

const (
	quickProbes = 2 // closed quickly, before clients are held back
	slowProbes  = 3 // closed slowly in a row, before clients return; fewer may come from a busy forwarder
)

// Last tries pause after a client has failed. Otherwise they would overlap at a dead backend, and no probe would find it idle.
const (
	firstPause   = 2  // probes, so that one of them begins after that client
	maxDoublings = 5  // the pause grows, so that those of all POPs come to overlap
	silentFactor = 16 // see IsWorthLastTry
)

// probes records how a hollow backend has closed the POP's own connections.
type probes struct {
	quick        atomic.Int32 // closed quickly, since the backend's last answer
	wasIdle      atomic.Bool  // it had no connection during the last of these
	slowInRow    atomic.Int32
	sinceFailure atomic.Int32 // all since it last closed a client without a byte
	failedRounds atomic.Int32 // of last tries, since its last answer
}

// ClosedProbeQuickly records a probe that a dead or a full server has closed. wasIdle says that the backend had no connection.
func (r *Record) ClosedProbeQuickly(wasIdle bool) {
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
	r.ClosedProbeQuickly(true)
	r.change().probes.quick.Store(quickProbes)
}

// ClosesOnAll reports whether the backend closes on clients, and closes probes quickly.
func (r *Record) ClosesOnAll() bool {
	return r.ClosesOnClients() && r.read().probes.quick.Load() >= quickProbes
}

// ClosesWhileIdle reports whether the backend closes on all, and has done so without being full.
func (r *Record) ClosesWhileIdle() bool { return r.ClosesOnAll() && r.read().probes.wasIdle.Load() }

// IsWorthLastTry reports whether the pause after the last failed client is over. hasSilent says that this POP has
// an open connection on which the backend has sent nothing.
//
// That connection may have failed already, and its client has not noticed. But the server may also be one that never
// sends, so the pause is only longer.
func (r *Record) IsWorthLastTry(hasSilent bool) bool {
	p := &r.read().probes
	pause := p.pause()
	if hasSilent {
		pause *= silentFactor
	}
	return p.sinceFailure.Load() >= pause
}

// pause returns the number of probes between a failed client and the next last try.
func (p *probes) pause() int32 { return firstPause << min(p.failedRounds.Load(), maxDoublings) }

// restartPause is called when a client has failed. The first failure after a full pause doubles the next one.
func (p *probes) restartPause() {
	if p.sinceFailure.Swap(0) >= p.pause() && p.quick.Load() >= quickProbes {
		p.failedRounds.Add(1)
	}
}
