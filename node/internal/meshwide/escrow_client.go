package meshwide

import (
	"context"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/escrow"
)

// An EscrowClient obtains the rights to connections that a POP needs with strict limits: the POPs
// together never have more rights to a backend than its hard limit.
//
//	c := meshwide.NewEscrowClient("us-1", incarnation, router, peers)
//	go c.Run(ctx)
//	err := c.Wait(ctx, "web-1", false) // for a client, if the router has no right left
//	err = c.Receive(peer, body)        // for each message from another POP
//
// The pure package proxy/route/escrow implements the protocol between the POPs. The client connects it
// to the router, which uses the rights, to the other POPs and to the clients that wait.

// updateInterval is the time between two calculations of the rights that are needed.
const updateInterval = 250 * time.Millisecond

// EscrowPeers are the other POPs.
type EscrowPeers interface {
	// RightsMesh returns the POPs that can have rights.
	RightsMesh() escrow.Mesh
	// Send sends a message to a POP, where Receive takes the body. While the message waits, a later one
	// with the same key replaces it. It may be lost. Send does not block.
	Send(peer, key string, body []byte)
}

// EscrowClient manages this POP's rights. It is safe for concurrent use.
type EscrowClient struct {
	router    *route.Router
	peers     EscrowPeers
	requested chan struct{} // size 1: a client has started to wait

	mu     sync.Mutex
	rights *escrow.Rights
	queues map[string]*queue // by backend

	withoutHome map[string]time.Time // since when a replica of each row has no home
}

// queue counts the clients that wait for a right to one backend.
type queue struct {
	waiting, urgent int64
	unrequested     bool          // clients have started to wait since the last request
	granted         chan struct{} // closed when there may be a right
}

// NewEscrowClient returns the client of the POP self, which has no rights until Run is called. Later processes of a
// POP must have greater incarnations.
func NewEscrowClient(self string, incarnation uint64, router *route.Router, peers EscrowPeers) *EscrowClient {
	return &EscrowClient{router: router, peers: peers, requested: make(chan struct{}, 1), rights: escrow.New(self, incarnation), queues: map[string]*queue{}}
}

// Run requests and returns rights as needed until ctx ends.
func (c *EscrowClient) Run(ctx context.Context) {
	ticker := loops.NewTicker(updateInterval)
	defer ticker.Stop()
	for c.update(time.Now()); ; {
		select {
		case <-ctx.Done():
			return
		case <-c.requested:
			c.request(time.Now())
		case now := <-ticker.C:
			loops.KeepActive() // the other POPs wait for this one
			c.update(now)
		}
	}
}

// request requests rights for clients that started to wait since the last call.
func (c *EscrowClient) request(now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for backend, q := range c.queues {
		if !q.unrequested {
			continue
		}
		q.unrequested = false
		c.sendLocked(c.rights.Ask(now, backend, q.waiting, q.urgent > 0))
		if c.router.Spare(backend) > 0 { // this POP is the home and grants the right itself
			c.wakeLocked(backend)
		}
	}
}

// update calculates which rights this POP needs, and requests or returns the difference.
func (c *EscrowClient) update(now time.Time) {
	mesh, needs := c.peers.RightsMesh(), c.router.Needs(now)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.rights.SetMesh(mesh)
	demands := make([]escrow.Demand, len(needs))
	for i, n := range needs {
		demands[i] = escrow.Demand{Backend: n.Backend, Limit: n.Limit, Spare: n.Spare, Slots: n.Slot.Rights()}
		if q := c.queues[n.Backend]; q != nil {
			demands[i].Waiting, demands[i].Urgent = q.waiting, q.urgent > 0
		}
	}
	c.sendLocked(c.rights.Tick(now, demands))
	c.trackHomesLocked(needs, now)
	for _, n := range needs {
		if n.Slot.Rights().Spare() > 0 {
			c.wakeLocked(n.Backend)
		}
	}
}

func (c *EscrowClient) sendLocked(messages []escrow.Message) {
	for _, m := range messages {
		c.peers.Send(m.To, m.Key(), m.Append(nil))
	}
}

// wakeLocked wakes the clients that wait for the backend.
func (c *EscrowClient) wakeLocked(backend string) {
	if q := c.queues[backend]; q != nil {
		close(q.granted)
		q.granted = make(chan struct{})
	}
}

// Home returns the POP that grants rights to the backend, as far as is known, and the number of rights
// that this POP has. It returns "" if c is nil, as without strict limits.
func (c *EscrowClient) Home(backend string) (home string, count int64) {
	if c == nil {
		return "", 0
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.rights.Home(backend)
}

// Receive applies a message that another POP has sent. It returns an error if the message is invalid.
func (c *EscrowClient) Receive(peer string, body []byte) error {
	m, err := escrow.Decode(body)
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sendLocked(c.rights.Receive(time.Now(), peer, m))
	if m.Grant != nil {
		c.wakeLocked(m.Grant.Backend)
	}
	return nil
}

// Wait implements proxy.Rights.
func (c *EscrowClient) Wait(ctx context.Context, backend string, urgent bool) error {
	c.mu.Lock()
	q := c.queues[backend]
	if q == nil {
		q = &queue{granted: make(chan struct{})}
		c.queues[backend] = q
	}
	q.add(1, urgent)
	q.unrequested = true
	granted := q.granted
	c.mu.Unlock()
	loops.Wake(c.requested)
	var err error
	select {
	case <-granted:
	case <-ctx.Done():
		err = ctx.Err()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if q.add(-1, urgent); q.waiting == 0 && c.queues[backend] == q {
		delete(c.queues, backend) // the next update reports that no client waits
	}
	return err
}

func (q *queue) add(n int64, urgent bool) {
	q.waiting += n
	if urgent {
		q.urgent += n
	}
}
