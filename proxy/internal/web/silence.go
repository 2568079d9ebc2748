package web

import (
	"context"
	"net"
	"net/http"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/dialer"
	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
	"github.com/edgeproxy/edgeproxy/proxy/internal/overdue"
	"github.com/edgeproxy/edgeproxy/proxy/internal/upstream"
	"github.com/edgeproxy/edgeproxy/proxy/requestlog"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/silence"
)

// A request does not enter a connection to a machine that may be dead, and a read leaves one that is. Package overdue
// finds that out. For a guest, this POP watches only the link to its home, and the home does the rest (home_silence.go).

var errInterrupted = upstream.Unsent(overdue.ErrInterrupted)

// overdueClient describes the request at its reserved backend. Any returning client may have a session, even without
// a cookie. With affinity by cookie, the pick has bound a new one too.
func (x *outbound) overdueClient() overdue.Client {
	hasSession := x.choice.IsBound() || x.goal.Session.ByCookie
	return overdue.Client{
		Client: silence.Client{
			IsBound:    hasSession || x.isDirected() || x.moves >= overdue.MaxMoves,
			HasAttempt: x.hasAttempt(),
		},
		Query: x.goal.Query, Choice: x.choice, Timeout: x.site.connectTimeout(),
	}
}

// isDirected reports whether a replay has named the request's backend or region.
func (x *outbound) isDirected() bool { return x.goal.Only != route.Only{} }

// hasAttempt reports whether the request may try another backend after the reserved one.
func (x *outbound) hasAttempt() bool { return !x.isDirected() && x.search.Attempts() < x.goal.Attempts }

// tryUnlessSilent is retrier.try, but holds the request while its backend is in doubt. It can swap the backend.
func (x *outbound) tryUnlessSilent(out *http.Request) (*http.Response, error) {
	for ; x.holdIfInDoubt(); x.moves++ {
		if res, err := x.site.retry.try(x, out); err != errInterrupted {
			return res, err
		}
	}
	return nil, upstream.Unsent(overdue.ErrSilent)
}

// holdIfInDoubt returns false if the request should give its backend up.
func (x *outbound) holdIfInDoubt() bool {
	monitor := x.server.cfg.Overdue
	if isSent := x.choice.Guest != nil; isSent || !monitor.IsInDoubt(x.choice, x.pickedAt) {
		return true
	}
	began := time.Now()
	action, other := monitor.Hold(x.ctx, new(x.overdueClient()))
	x.trace.held += time.Since(began)
	if action == silence.Swap {
		x.server.queues.Release(x.choice, 0)
		x.choice, x.waitedInTurn = other, false
		x.moves++
	}
	if action != silence.GiveUp { // after GiveUp, the record must show the whole wait
		x.pickedAt = time.Now() // the hold is not the backend's time
	}
	x.client.setBackend(x)
	return action != silence.GiveUp
}

// provesSilent probes the machine of the reserved backend, and reports whether that does not answer.
func (x *outbound) provesSilent() bool {
	monitor := x.server.cfg.Overdue
	return x.choice.Guest == nil && monitor.Watches(x.choice.Backend) && monitor.ProvesSilent(x.ctx, new(x.overdueClient()))
}

// dialWatched connects to the reserved backend. It returns errInterrupted if the request should leave that.
// One that goes out with the connect cannot, because it may have arrived.
func (x *outbound) dialWatched(early upstream.Early) (net.Conn, error) {
	to, monitor := destination{x.site, x.choice, x.route.Client}, x.server.cfg.Overdue
	dial := func(ctx context.Context) (net.Conn, error) { return x.site.dial(ctx, to, dialer.HTTP1, early) }
	if !monitor.Watches(x.choice.Backend) {
		return dial(x.ctx)
	}
	mayAbort := early.Bytes == nil && !x.search.Resent && x.moves < overdue.MaxMoves
	return dialDuring(x.ctx, monitor.NewWait(x.overdueClient(), mayAbort), dial)
}

// dialDuring calls dial. It returns errInterrupted if the wait ends that.
func dialDuring(ctx context.Context, wait *overdue.Wait, dial func(context.Context) (net.Conn, error)) (conn net.Conn, err error) {
	err = wait.Dial(ctx, func(ctx context.Context) (err error) {
		conn, err = dial(ctx)
		return err
	})
	if err == overdue.ErrInterrupted {
		return nil, errInterrupted
	}
	return conn, err
}

// watch returns the watch for a request to the reserved backend, or nil. It aborts only a read that can be repeated.
func (x *outbound) watch(out *http.Request) upstream.Watch {
	monitor := x.server.cfg.Overdue
	if !monitor.Watches(x.choice.Backend) {
		return nil
	}
	return monitor.NewWait(x.overdueClient(), x.mayLeaveSilent(out))
}

// watchHome is watch for a guest.
func (x *outbound) watchHome(out *http.Request) upstream.Watch {
	monitor := x.server.cfg.Overdue
	if !x.mayLeaveSilent(out) || !monitor.Watches(x.choice.Backend) {
		return nil
	}
	return monitor.NewGuestWait(x.overdueClient())
}

// hasOtherApp reports whether a guest could leave a silent backend for a canary or a fallback, of which its home knows nothing.
func (x *outbound) hasOtherApp() bool {
	b := x.choice.Backend
	return x.server.cfg.Overdue.Watches(b) && x.server.cfg.Router.HasOtherApp(b, x.goal.Query, x.pickedAt)
}

// mayLeaveSilent reports whether the request is a read that can be repeated.
func (x *outbound) mayLeaveSilent(out *http.Request) bool {
	return httpmsg.IsSafe(out) && !x.search.Resent && x.hasAttempt()
}

// leaveSilent ends an attempt that its watch has aborted, and reports whether the read may be repeated.
func (x *outbound) leaveSilent(err error) (mayRepeat bool) {
	now, cause := time.Now(), describe(err)
	if g := x.choice.Guest; g != nil && err != upstream.ErrAbortedAtHome {
		g.Lost(now)
		cause = "POP " + g.Home + " does not answer"
	}
	if mayRepeat = !x.search.Resent; mayRepeat { // otherwise the option retry has repeated it meanwhile
		x.search.Resent, x.trace.repeat, cause = true, "silence", cause+requestlog.SoRepeated
		x.site.counters.silenceRepeats.Add(1)
	}
	isMachineLost := x.choice.Slot.Silence().Stage() == silence.Lost || err == upstream.ErrAbortedAtHome
	if isMachineLost { // otherwise only a link was silent
		x.search.Failed(x.choice)
		x.goal.Skipped = x.server.cfg.Router.OnMachineOf(x.choice.Backend, x.goal.Query)
	}
	x.giveUp(cause)
	x.trace.held += now.Sub(x.pickedAt)
	x.goal.Deadline = now.Add(x.backendWait(now))
	dropAttempt(x, nil, err)
	x.client.forgetWaits(x)
	return mayRepeat
}
