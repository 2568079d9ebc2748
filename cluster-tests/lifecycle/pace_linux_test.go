//go:build slow

package lifecycle

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// The pauses between two attempts of a client. The attempts take most of the test's CPU time.
const (
	fastPause   = 25 * time.Millisecond  // while an event happens to its POP or service
	keptPause   = 75 * time.Millisecond  // the same on a kept connection, which shows a cut at any later time
	mediumPause = 400 * time.Millisecond // while one happens to another
	slowPause   = time.Second            // between events, and while the test waits for a timer of the POPs
)

// focus is the part of the mesh to which an event happens.
type focus struct {
	pop      string   // empty: all
	services []string // nil: all
}

// noClients is the focus that gives all clients the medium pause.
var noClients = focus{services: []string{}}

// includes reports whether the clients of a service at a POP use that part. A link may lead to any POP.
func (f focus) includes(pop string, s service) bool {
	return (f.pop == "" || f.pop == pop || s.backends == besidePOPs && pop == popNames[0]) &&
		(f.services == nil || slices.Contains(f.services, s.name))
}

// pace decides how long clients pause. It is safe for concurrent use.
type pace struct {
	mu      sync.Mutex
	focus   *focus // nil: all clients are slow
	calmed  bool
	hurried chan struct{} // closed to end the current pauses
}

func newPace() *pace { return &pace{hurried: make(chan struct{})} }

// hurry ends all pauses, and makes the clients in the focus fast.
func (p *pace) hurry(f focus) {
	p.mu.Lock()
	defer p.mu.Unlock()
	close(p.hurried)
	p.focus, p.calmed, p.hurried = &f, false, make(chan struct{})
}

// calm gives the clients in the focus a quarter of their speed, and makes the others slow.
func (p *pace) calm(f focus) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.focus, p.calmed = &f, true
}

func (p *pace) slowDown() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.focus = nil
}

// pause waits until the next attempt of a client is due, and returns false if ctx has ended. The time
// varies, so that clients do not ask at the same moments. inFocus is the pause while the client is fast.
func (p *pace) pause(ctx context.Context, pop string, s service, inFocus time.Duration) bool {
	p.mu.Lock()
	f, calmed, hurried := p.focus, p.calmed, p.hurried
	p.mu.Unlock()
	mean := mediumPause
	if f == nil {
		mean = slowPause
	} else if f.includes(pop, s) {
		mean = inFocus
	}
	if calmed {
		mean = min(4*mean, slowPause)
	}
	select {
	case <-time.After(mean*3/4 + rand.N(mean/2)):
	case <-hurried:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
