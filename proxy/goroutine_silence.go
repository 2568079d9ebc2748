package proxy

import (
	"context"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/internal/overdue"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/silence"
)

// holdIfInDoubt waits while the reserved backend is in doubt. It returns the backend to dial, which may be another
// one. It returns false if the client has given its backend up.
func (c *session) holdIfInDoubt(q route.Query, choice route.Choice, settings *Settings) (route.Choice, bool) {
	monitor := c.server.overdue
	if !monitor.IsInDoubt(choice, c.pickedAt) {
		return choice, true
	}
	action, other := monitor.Hold(c.listener.cutoff, new(c.overdueClient(choice, q, settings)))
	if action == silence.Proceed {
		return choice, true
	}
	c.leaveSilent(choice, action, time.Now())
	if action == silence.Swap {
		c.startAttempt(other, time.Now())
	}
	return other, action == silence.Swap
}

// dialWatched is dialBackend, but raises a doubt if the connect is overdue. It may then return overdue.ErrInterrupted.
func (c *session) dialWatched(q route.Query, choice route.Choice, settings *Settings, first *firstBytes) (conn connection, rtt time.Duration, err error) {
	b, monitor := choice.Backend, c.server.overdue
	dial := func(ctx context.Context) error {
		conn, rtt, err = c.dialBackend(ctx, b, c.service.connectTimeout(settings), first)
		return err
	}
	if !monitor.Watches(b) {
		err = dial(c.listener.cutoff)
		return conn, rtt, err
	}
	sendsData := b.Through != "" && c.hasEarlyData(b)
	wait := monitor.NewWait(c.overdueClient(choice, q, settings), !sendsData && c.moves < overdue.MaxMoves)
	err = wait.Dial(c.listener.cutoff, dial)
	return conn, rtt, err
}
