// Package overdue notices that packets to a backend get no answer, probes its machine, and ends the waits of the
// clients that can go elsewhere. Package silence makes the decisions.
//
//	if monitor.IsInDoubt(choice, now) { // before anything is sent
//		action, other := monitor.Hold(ctx, &client)
//	}
//	wait := monitor.NewWait(client, isSafe) // for a connect or a request
//	wait.Begin(conn, aborter)
//	wasAborted := wait.End(isAnswered)
//
// A request that is not safe is never aborted. The package works only on Linux, and ignores backends at loopback addresses and
// sockets, and those behind the overlay in user space.
package overdue

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/dialer"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/silence"
)

// maxDoubts is the number of backends that a POP probes at a time. The clients of further ones wait for their timeouts.
const maxDoubts = 256

// ErrSilent is the cause of the failed connects that probes count, and of the attempts that a client gives up.
var ErrSilent = errors.New("the backend's machine does not answer")

// Host is the proxy that a Monitor works for.
type Host interface {
	// Probe returns nil if the backend's machine, or the POP through which it is reached, answers before ctx ends.
	// It returns ErrSilent if that does not, and another error if it cannot tell.
	Probe(ctx context.Context, b *mesh.Backend) error
	// ProbeFailed counts a failed connect against the backend.
	ProbeFailed(route.Choice)
	// LinkID returns the number of the link that new clients of a POP or region get, or 0 if there is none.
	LinkID(through string) uint32
}

// Monitor serves all clients of a POP. It is safe for concurrent use.
type Monitor struct {
	Router  *route.Router
	Host    Host
	Overlay dialer.Overlay // may be nil

	ChecksByDefault atomic.Bool // a backend without a health check of its own has one

	doubts atomic.Int32
	guests silence.State // has only the waits of all guests, see GuestWait

	mu        sync.Mutex
	listeners int             // see AddListener
	probing   context.Context // nil without listeners
	endProbes context.CancelFunc
}

// AddListener is called when a listener begins to serve, and remove when its last client has gone. The monitor probes
// only while it has a listener.
func (m *Monitor) AddListener() (remove func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.listeners++; m.listeners == 1 {
		m.probing, m.endProbes = context.WithCancel(context.Background())
	}
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.listeners--; m.listeners == 0 {
			m.endProbes()
			m.probing = nil
		}
	}
}

func (m *Monitor) probingContext() context.Context {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.probing
}

// Watches reports whether a backend can fall silent, and may be probed. The methods with a Client need such a backend.
func (m *Monitor) Watches(b *mesh.Backend) bool {
	isChecked := b.Check == nil && m.ChecksByDefault.Load() || b.Check != nil && b.Check.Kind != mesh.CheckOff
	if runtime.GOOS != "linux" || !isChecked || b.Checks == mesh.ChecksPrimary {
		return false
	}
	addr := b.Addr.Addr()
	return b.Through != "" || addr.IsValid() && !addr.IsLoopback() && (m.Overlay == nil || !m.Overlay.Reaches(addr))
}

// IsInDoubt is called when a client has reserved a backend. If it returns true, the client must call Hold.
func (m *Monitor) IsInDoubt(c route.Choice, now time.Time) bool {
	if !m.Watches(c.Backend) {
		return false
	}
	state := c.Slot.Silence()
	state.Waits.Look(now, state.Patience())
	return state.Stage() != silence.Answers
}

// Doubt is called if a packet of the client has had no answer for the patience, or for longer.
// It begins to probe the backend, if another one could take its clients.
func (m *Monitor) Doubt(c *Client, unanswered time.Duration, now time.Time) {
	state, b := c.Choice.Slot.Silence(), c.Choice.Backend
	if state.Stage() != silence.Answers || !m.isCurrent(b) || m.alternativeFor(c, true, now) == silence.NoAlternative {
		return
	}
	if ctx := m.probingContext(); m.doubts.Add(1) <= maxDoubts && ctx != nil {
		if doubt := state.BeginDoubt(c.path(), unanswered); doubt != nil {
			go m.probeUntilAnswered(ctx, c.Choice, doubt)
			return
		}
	}
	m.doubts.Add(-1)
}

// isCurrent reports whether the backend's row still leads to the same server.
func (m *Monitor) isCurrent(b *mesh.Backend) bool {
	current, exists := m.Router.Snapshot().Backend(b.ID)
	return exists && current.Endpoint() == b.Endpoint() && m.Watches(current)
}

// probeUntilAnswered follows the steps of a doubt.
func (m *Monitor) probeUntilAnswered(ctx context.Context, c route.Choice, doubt *silence.Doubt) {
	defer m.doubts.Add(-1)
	ctx, end := context.WithCancel(ctx)
	defer end()
	waits := &c.Slot.Silence().Waits
	for step, goesOn := doubt.Next(); goesOn; step, goesOn = doubt.Next() {
		if step.Probe > 0 {
			go m.probe(ctx, c, step.Probe, end)
		}
		if step.Fails {
			m.Host.ProbeFailed(c)
		}
		waits.Review(time.Now())
		if !loops.Sleep(ctx, step.Pause) || !m.isCurrent(c.Backend) {
			doubt.End()
		}
	}
	if doubt.ShouldReadmit() && !c.Slot.IsOutlier() {
		m.Router.Readmit(c.Backend.ID)
	}
	c.Slot.Silence().Rest(time.Now())
	waits.Review(time.Now())
}

// probe sends one probe, and calls endDoubt unless that shows silence.
func (m *Monitor) probe(ctx context.Context, c route.Choice, limit time.Duration, endDoubt func()) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	state, began := c.Slot.Silence(), time.Now()
	err := m.Host.Probe(ctx, c.Backend)
	if err == nil {
		state.Measure(time.Since(began))
		state.Heard()
	}
	if err != ErrSilent {
		endDoubt()
	}
}
