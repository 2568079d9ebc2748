package web

import (
	"errors"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/proxy/dialer"
	"github.com/edgeproxy/edgeproxy/proxy/internal/upstream"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// A read whose response breaks is usually repeated at another backend. That one lacks the read's session, and most
// frameworks then replace the session's cookie. So some reads return to the same backend.

// keepsBackendAfter reports whether a request whose attempt has failed with err may only be repeated at the same backend.
// A key that the hash has placed may leave, or a dead app behind a forwarder would fail all its reads.
func (x *outbound) keepsBackendAfter(err error) bool {
	switch c := &x.choice; {
	case isUnsent(err):
		return false
	case x.hasLostHome(err):
		return x.goal.Session.Waits && (c.IsBound() || c.Reason == route.ReasonCookie)
	default:
		return c.Reason == route.ReasonKey && x.server.cfg.Router.KeyBinding(x.goal.Query, time.Now()).IsAssigned
	}
}

// hasLostHome reports whether err is the end of the link to a guest's home, which says nothing about its backend.
func (x *outbound) hasLostHome(err error) bool {
	return x.choice.Guest != nil && errors.Is(err, dialer.ErrLinkEnded)
}

// prepareSecondVisit precedes the repeat of a read at the same backend. The read takes the direct way, and may wait for
// a slot again, because it has given its own back.
func (x *outbound) prepareSecondVisit() {
	loops.Sleep(x.ctx, upstream.ResendPause) // if the request ends meanwhile, so does its next attempt
	now := time.Now()
	x.goal.MayBeGuest, x.goal.Deadline = false, now.Add(x.backendWait(now))
}
