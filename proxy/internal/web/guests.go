package web

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/dialer"
	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
	"github.com/edgeproxy/edgeproxy/proxy/internal/failure"
	"github.com/edgeproxy/edgeproxy/proxy/internal/upstream"
	"github.com/edgeproxy/edgeproxy/proxy/requestlog"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/regional"
)

// With the option regional_queues, a request that leaves its region is a guest (package regional). Its wait at the home is a part
// of getting its slot. So its backend is known only with the verdict, and the timeout and the option retry begin then.

// mayBeGuest reports whether the request can travel in one piece, and ends with its response.
func (x *outbound) mayBeGuest(out *http.Request) bool {
	if !x.site.service.RegionalQueues {
		return false
	}
	if plan := x.server.Memory.Plan.Load(); plan != nil && plan.Waiting > 0 && x.site.counters.awaitingHomes.Load() >= plan.Waiting {
		return false // it takes this POP's queue, whose length is limited too
	}
	isWhole := out.ContentLength == 0 || x.body.inMemory != nil
	return isWhole && x.site.service.HTTP != mesh.H2C && out.Header["Upgrade"] == nil
}

// visitHome sends a guest to its home, and waits for the verdict. It does nothing for other requests. Without a slot and
// an error, the request must search again. No backend is to blame in any case.
func (x *outbound) visitHome(out *http.Request) (hasSlot bool, _ error) {
	g := x.choice.Guest
	if g == nil {
		return true, nil
	}
	if x.site.retry != nil && x.site.retry.ledger.HasTroubles() { // the home does not know which backends to avoid
		g.Bind(regional.Named)
	}
	x.site.counters.guests.Add(1)
	x.progress.isQueued.Store(true)
	verdict, err := x.askHome(g, out)
	x.progress.isQueued.Store(false)
	x.trace.atHome += verdict.Waited
	if err == nil && verdict.Backend != "" {
		x.trace.place += verdict.Waited
		x.choice, x.pickedAt = x.server.cfg.Router.Admitted(x.choice, verdict.Backend), x.pickedAt.Add(verdict.Waited)
		x.client.setBackend(x)
		return true, nil
	}
	x.site.counters.guestsReturned.Add(1)
	switch {
	case x.ctx.Err() != nil:
		x.noteReturn("it ended while it waited at POP " + g.Home)
	case err != nil:
		x.noteReturn("there was no answer from POP " + g.Home)
	default:
		x.noteReturn("it got no slot at POP " + g.Home)
	}
	x.goal.MayBeGuest = verdict.IsFull && g.Binding != regional.Named // otherwise it takes the direct way
	withdraw(x, x.choice)
	x.choice = route.Choice{}
	return false, x.afterLoss(g, out, err)
}

// noteReturn records why a guest has no slot. One that waits long returns many times, so equal causes share a line.
func (x *outbound) noteReturn(cause string) {
	t, took := &x.trace, time.Since(x.pickedAt)
	i := slices.IndexFunc(t.givenUp, func(try requestlog.Try) bool { return try.Cause == cause })
	if i < 0 {
		i, t.givenUp = len(t.givenUp), append(t.givenUp, requestlog.Try{Backend: x.choice.Backend.ID, Cause: cause})
	}
	t.place += took
	t.givenUp[i].Took += requestlog.ToMillis(took)
}

// afterLoss returns the error with which a guest without a slot ends, or nil if it can search again. err is that of askHome.
func (x *outbound) afterLoss(g *regional.Guest, out *http.Request, err error) error {
	switch {
	case x.ctx.Err() != nil:
		return x.ctx.Err()
	case err == nil:
		return nil
	}
	x.server.sampledLog.Warn().Err(err).Str("home", g.Home).Msg("a POP of a far region does not answer, so --regional-queues sends it no requests for 10 s")
	switch {
	case isUnsent(err):
		return nil
	case x.mayResend(out):
		x.search.Resent = true
		return nil
	}
	return failure.Broke.Because(fmt.Errorf("POP %s stopped answering, and the request may have run", g.Home))
}

// mayResend reports whether a guest can be repeated although it may have run.
func (x *outbound) mayResend(out *http.Request) bool { return httpmsg.IsSafe(out) && !x.search.Resent }

// askHome returns the verdict on a guest. If that names a backend, it sets x.homeConn.
func (x *outbound) askHome(g *regional.Guest, out *http.Request) (verdict upstream.GuestVerdict, err error) {
	x.site.counters.awaitingHomes.Add(1)
	defer x.site.counters.awaitingHomes.Add(-1)
	r := x.describeGuest(g, out)
	conn, err := x.depart(g, upstream.EncodeGuest(r, upstream.Message(out, x.body.inMemory)), httpmsg.IsSafe(out))
	if err == nil {
		timeout := r.MaxWait + 2*r.ConnectTimeout + g.Trip
		if !x.mayResend(out) { // giving up would fail it, and the link may only stall
			timeout = max(timeout, time.Until(x.goal.Deadline))
		}
		verdict, err = awaitVerdict(x.ctx, conn, timeout)
	}
	if err != nil && x.ctx.Err() == nil {
		g.Lost(time.Now())
	}
	if err == nil && verdict.Backend != "" {
		x.homeConn = upstream.NewConn(conn, countedAtHome{}, nil)
	} else if conn != nil {
		upstream.Reset(conn) // unlike a close, this lets the home keep the slot if the backend has the request
	}
	return verdict, err
}

func (x *outbound) describeGuest(g *regional.Guest, out *http.Request) upstream.GuestRequest {
	r := upstream.GuestRequest{
		App: x.choice.Backend.App, MayMove: g.Binding == regional.Preferred, Method: out.Method, Client: x.clientForApp(), Local: x.client.local,
		Waited: x.pickedAt.Sub(x.goal.Since), MaxWait: g.MaxWait(), ConnectTimeout: x.site.connectTimeout(), JobTime: x.site.jobTime(x.request),
		FreesStream: x.site.service.FreeStreams && out.Method == http.MethodGet,
		MayRepeat:   x.mayLeaveSilent(out),
		// The home knows nothing of a canary or a fallback, for which the guest could leave a silent backend.
		HasOtherApp: x.silence().isOn() && x.server.cfg.Router.HasOtherApp(x.choice.Backend, x.goal.Query, x.pickedAt),
	}
	if g.Binding != regional.Unbound {
		r.Backend = x.choice.Backend.ID
	}
	return r
}

// depart sends a guest, and returns when the home has acknowledged it. A long one follows the acknowledgement.
func (x *outbound) depart(g *regional.Guest, message []byte, isSafe bool) (net.Conn, error) {
	var early upstream.Early
	if len(message) <= upstream.MaxEarly {
		early, message = upstream.Early{Bytes: message, Safe: isSafe, AnswerBy: x.goal.Deadline}, nil
	}
	g.Depart(time.Now())
	defer g.Arrived()
	conn, _, err := x.server.cfg.Dialer.Dial(x.ctx, dialer.Target{Through: g.Home, ID: dialer.GuestID}, x.site.connectTimeout(), early)
	switch {
	case errors.As(err, new(interface{ MaybeDelivered() })):
		return nil, err
	case err != nil:
		return nil, upstream.Unsent(err)
	}
	_, _ = conn.Write(message) // it fits into a new stream's window; if it fails, so does reading the verdict
	return conn, nil
}

func awaitVerdict(ctx context.Context, conn net.Conn, timeout time.Duration) (upstream.GuestVerdict, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	stop := context.AfterFunc(ctx, func() { _ = conn.SetReadDeadline(pastDeadline) })
	verdict, err := upstream.ReadGuestVerdict(conn)
	if !stop() {
		return verdict, ctx.Err()
	}
	return verdict, err
}

// countedAtHome is the upstream.Slot of a guest.
type countedAtHome struct{}

func (countedAtHome) Relayed(_, _ int64) {}
func (countedAtHome) Answered(bool)      {}

// viaHome is the transport of a guest, which visitHome has sent already.
type viaHome struct{}

func (viaHome) send(x *outbound, out *http.Request) (*http.Response, error) {
	watch := x.silence().watchHome(x.mayLeaveSilent(out))
	attempt := upstream.Attempt{Owner: x, Watch: watch, Request: out, Backend: x.choice.Backend, KeepsSlot: true, IsJob: x.site.isJob(out)}
	res, err := x.site.kept.Receive(x.ctx, &attempt, x.homeConn)
	if err == nil && upstream.IsGuestSilence(res) && x.mayLeaveSilent(out) {
		upstream.Reset(x.homeConn) // so that the home keeps the slot, because the backend may only pause
		res.Body.Close()
		return nil, upstream.ErrAbortedAtHome
	}
	return res, err
}
