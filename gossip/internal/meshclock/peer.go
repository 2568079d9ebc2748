package meshclock

import "time"

// Peer is the clock of another POP. It is safe for concurrent use.
type Peer struct {
	clock *Clock // its mu guards the other fields

	samples         clockSamples  // of the last stream
	heartbeatOffset time.Duration // the peer's clock minus this POP's, by its last heartbeat
	hasHeartbeat    bool          // heartbeatOffset is set
	onStep          func()        // nil without a stream
}

// AddPeer adds a clock, which counts from its first reading until Remove.
func (c *Clock) AddPeer() *Peer {
	c.mu.Lock()
	defer c.mu.Unlock()
	p := &Peer{clock: c}
	c.peers[p] = true
	return p
}

// Remove takes the clock out of mesh time.
func (p *Peer) Remove() {
	p.clock.mu.Lock()
	defer p.clock.mu.Unlock()
	delete(p.clock.peers, p)
}

// Connect replaces the samples by the first one of a new stream. onStep is called when this POP's clock has
// jumped. It must neither block nor take gossip's Replicator.mu, which the caller of Clock.Now may hold.
func (p *Peer) Connect(remote int64, rtt time.Duration, onStep func()) {
	p.clock.mu.Lock()
	defer p.clock.mu.Unlock()
	p.samples, p.onStep = clockSamples{}, onStep
	p.samples.add(newClockSample(remote, p.clock.steady.micros(), rtt))
}

// Disconnect is called when the stream has ended. The samples stay, so that mesh time does not jump in a partition.
func (p *Peer) Disconnect() {
	p.clock.mu.Lock()
	defer p.clock.mu.Unlock()
	p.onStep = nil
}

// AddSample adds a reading that is half a round trip old.
func (p *Peer) AddSample(remote int64, rtt time.Duration) {
	p.clock.mu.Lock()
	defer p.clock.mu.Unlock()
	p.samples.add(newClockSample(remote, p.clock.steady.micros(), rtt))
}

// SetHeartbeat records the reading in a heartbeat of this age.
func (p *Peer) SetHeartbeat(remote int64, age time.Duration) {
	p.clock.mu.Lock()
	defer p.clock.mu.Unlock()
	local := Clamp(p.clock.steady.micros())
	p.heartbeatOffset, p.hasHeartbeat = time.Duration(remote-local)*time.Microsecond+age, true
}

// BestSample returns the shortest of the last round trips, and the peer's clock minus this POP's as measured in it.
// Both are 0 before the first stream.
func (p *Peer) BestSample() (rtt, offset time.Duration) {
	p.clock.mu.Lock()
	defer p.clock.mu.Unlock()
	best, _ := p.samples.best()
	return best.rtt, best.offset
}

// RTT returns the round trip of BestSample.
func (p *Peer) RTT() time.Duration {
	rtt, _ := p.BestSample()
	return rtt
}

// offsetLocked returns the peer's clock minus this POP's clock, or false if it is not known. While
// there is a stream, its samples count more than heartbeats.
func (p *Peer) offsetLocked() (offset time.Duration, known bool) {
	if hasStream := p.onStep != nil; p.hasHeartbeat && !hasStream {
		return p.heartbeatOffset, true
	}
	best, ok := p.samples.best()
	return best.offset, ok
}
