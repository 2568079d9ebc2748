package upgrade

import (
	"context"
	"encoding/json"
	"net"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh/wake"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// A client that reaches the old process during the handover may need a sleeping backend. That process gets no rows and
// sends no reports. So the newest one counts the client as its own, and answers with the backends that have woken.

const (
	// awakeKey is the key of Lost that has those backends. It is no backend's ID. Each answer on the socket of
	// draining processes is a Lost.
	awakeKey = "\nawake"
	// maxDemands limits the demands in a message, and the backends in its answer, so that each fits into one datagram.
	maxDemands = 64
)

// ForwardDemands passes the demands of this process to the newest one, until ctx ends.
func ForwardDemands(ctx context.Context, conn net.Conn, waiters *route.Waiters) {
	for sent := 0; ctx.Err() == nil; loops.Sleep(ctx, reportInterval) {
		demands := waiters.Own()
		if len(demands) == 0 && sent == 0 {
			continue
		}
		sent = min(len(demands), maxDemands)
		body, _ := json.Marshal(message{Demands: append([]wake.Demand{}, demands[:sent]...)}) // cannot fail: strings and numbers only
		_ = conn.SetWriteDeadline(time.Now().Add(reportInterval))
		_, _ = conn.Write(body) // fails if no process reads at the moment
	}
}

// Awake returns the backends that may serve the demands of ForwardDemands now. It is nil in other answers.
func (l Lost) Awake() []string { return l[awakeKey] }

// UseRouter lets the clients of older processes wake backends. Call it before Start.
func (p *DrainingProcesses) UseRouter(router *route.Router) { p.router = router }

// followDemands applies the demands of an older process, and answers them.
func (p *DrainingProcesses) followDemands(conn net.Conn, older *process, demands []wake.Demand) {
	p.mu.Lock()
	p.setDemandsLocked(older, demands)
	p.mu.Unlock()
	var awake []string
	for _, d := range demands {
		for b := range p.router.Snapshot().Backends.OfApp(d.App) {
			if b.Routable() && d.Allows(b) && len(awake) < maxDemands && !slices.Contains(awake, b.ID) {
				awake = append(awake, b.ID)
			}
		}
	}
	if awake != nil {
		sendAnswer(conn, Lost{awakeKey: awake})
	}
}

func (p *DrainingProcesses) setDemandsLocked(older *process, demands []wake.Demand) {
	for _, d := range demands {
		p.router.Waiters().Add(d)
	}
	for _, d := range older.demands {
		p.router.Waiters().Remove(d)
	}
	older.demands = demands
}
