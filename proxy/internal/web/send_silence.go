package web

import (
	"net/http"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
	"github.com/edgeproxy/edgeproxy/proxy/internal/overdue"
	"github.com/edgeproxy/edgeproxy/proxy/internal/upstream"
	"github.com/edgeproxy/edgeproxy/proxy/requestlog"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/silence"
)

func (x *outbound) silence() silenceWatch { return silenceWatch{x.server, &x.reservation, x} }

// overdueClient implements watchedRequest. Any returning client may have a session, even without a cookie. With
// affinity by cookie, the pick has bound a new one too.
func (x *outbound) overdueClient() overdue.Client {
	hasSession := x.choice.IsBound() || x.goal.Session.ByCookie
	return overdue.Client{
		Client: silence.Client{IsBound: hasSession || x.isDirected(), HasAttempt: x.hasAttempt()},
		Query:  x.goal.Query, Timeout: x.site.connectTimeout(),
	}
}

// isDirected reports whether a replay has named the request's backend or region.
func (x *outbound) isDirected() bool { return x.goal.Only != route.Only{} }

// hasAttempt reports whether the request may try another backend after the reserved one.
func (x *outbound) hasAttempt() bool { return !x.isDirected() && x.search.Attempts() < x.goal.Attempts }

// tryUnlessSilent is retrier.try, but holds the request while its backend is in doubt. It can swap the backend.
func (x *outbound) tryUnlessSilent(out *http.Request) (*http.Response, error) {
	for watch := x.silence(); ; x.moves++ {
		if watch.isInDoubt(x.pickedAt) {
			began := time.Now()
			keepsBackend := watch.hold(x.ctx)
			x.trace.held += time.Since(began)
			x.client.setBackend(x)
			if !keepsBackend { // pickedAt stays, because the record must show the whole wait
				return nil, upstream.Unsent(overdue.ErrSilent)
			}
			x.pickedAt = time.Now() // the hold is not the backend's time
		}
		if res, err := x.site.retry.try(x, out); err != errInterrupted {
			return res, err
		}
	}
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
	mayRepeat = !x.search.Resent
	if mayRepeat { // otherwise the option retry has repeated it meanwhile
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
