package web

import (
	"context"
	"net"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/proxy/dialer"
	"github.com/edgeproxy/edgeproxy/proxy/internal/overdue"
	"github.com/edgeproxy/edgeproxy/proxy/internal/upstream"
	"github.com/edgeproxy/edgeproxy/proxy/route/silence"
)

// A home does for its guests what silence.go does for the POP's own requests. It repeats no read itself: the guest's POP
// knows whether that has been repeated already, and has other regions.

// overdueClient describes the guest at its reserved backend. It has a further attempt at its own POP.
func (v *hosted) overdueClient() overdue.Client {
	return overdue.Client{
		Client: silence.Client{IsBound: v.request.Backend != "" || v.moves >= overdue.MaxMoves, HasAttempt: true},
		Query:  v.query(), Choice: v.choice, Timeout: v.request.ConnectTimeout, HasOtherApp: v.request.HasOtherApp,
	}
}

// dialUnlessSilent is dial, but holds the guest while its backend is in doubt. It can swap the backend.
func (v *hosted) dialUnlessSilent(ctx context.Context) (net.Conn, error) {
	for ; v.holdIfInDoubt(ctx); v.moves++ {
		if conn, err := v.dial(ctx); err != errInterrupted {
			return conn, err
		}
	}
	return nil, overdue.ErrSilent
}

// holdIfInDoubt returns false if the guest should give its backend up.
func (v *hosted) holdIfInDoubt(ctx context.Context) bool {
	monitor := v.server.cfg.Overdue
	if !monitor.IsInDoubt(v.choice, time.Now()) {
		return true
	}
	action, other := monitor.Hold(ctx, new(v.overdueClient()))
	if action == silence.Swap {
		v.server.queues.Release(v.choice, 0)
		v.choice, v.waitedInTurn = other, false
		v.moves++
	}
	v.pickedAt = time.Now() // the hold is not the backend's time
	return action != silence.GiveUp && dispatch.TakesGuests(v.choice.Backend)
}

// dialWatched connects to the reserved backend. It returns errInterrupted if the guest should leave that.
func (v *hosted) dialWatched(ctx context.Context) (net.Conn, error) {
	to, monitor := destination{choice: v.choice, client: v.request.Client}, v.server.cfg.Overdue
	dial := func(ctx context.Context) (net.Conn, error) {
		return v.server.dial(ctx, to, dialer.HTTP1, v.request.ConnectTimeout, upstream.Early{})
	}
	if !monitor.Watches(v.choice.Backend) {
		return dial(ctx)
	}
	return dialDuring(ctx, monitor.NewWait(v.overdueClient(), v.moves < overdue.MaxMoves), dial)
}

// watch returns the watch for the guest's request, or nil.
func (v *hosted) watch() upstream.Watch {
	if monitor := v.server.cfg.Overdue; monitor.Watches(v.choice.Backend) {
		return monitor.NewWait(v.overdueClient(), v.request.MayRepeat)
	}
	return nil
}
