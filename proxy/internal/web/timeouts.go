package web

import (
	"cmp"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/internal/failure"
)

// checkLocked ends the request if no byte of either body has moved for too long.
func (x *exchange) checkLocked(now time.Time) {
	if x.site == nil {
		return
	}
	service, paused := &x.site.service, x.body.waitedFor()
	resumed := x.wasPaused && paused == 0 // the last chunk of a body moves no bytes
	hasOwnTimeout := x.progress.isQueued.Load() && (service.QueueTimeout > 0 || x.server.cfg.Router.HasSleepers(x.route.App))
	if moved := x.movedBytes(); moved != x.lastBytes || resumed || hasOwnTimeout || x.lastActive.IsZero() {
		x.lastBytes, x.lastActive = moved, now
	}
	x.wasPaused = paused > 0
	x.checkWaitLocked(now)
	x.checkStreamLocked()
	limit := cmp.Or(service.IdleTimeout, x.settings.IdleTimeout)
	begun, picked := x.delivery.begun.Load(), x.route.Backend != ""
	mustArrive := x.request.ContentLength > 0 || !picked // a streamed body of unknown length may be a dialogue
	if picked && !begun && paused == 0 {
		limit = cmp.Or(service.AnswerTimeout, limit)
	}
	switch quiet := now.Sub(x.lastActive); {
	case mustArrive && !begun && paused > min(limit, x.settings.BodyTimeout):
		x.abortLocked(failure.SlowBody)
	case quiet > limit && x.request.ContentLength < 0 && paused > 0:
		x.abortLocked(failure.SlowBody)
	case quiet > limit:
		x.abortLocked(failure.Silent)
	}
}

// pastDeadline is a deadline that ends every wait, present and future.
var pastDeadline = time.Unix(1, 0)

// abortLocked ends the request from outside. If its answer has not begun, the client gets an error page.
func (x *exchange) abortLocked(why *failure.Error) {
	begun := x.delivery.begun.Load() // before the error page can begin
	x.cancel(why)
	x.lastActive = time.Now() // the page gets its time
	if begun || !x.body.complete.Load() {
		_ = x.response.control().SetReadDeadline(pastDeadline) // fails only if the connection is closed
	}
	if begun && x.route.isCall {
		_ = x.response.control().SetWriteDeadline(time.Now().Add(statusTime))
	} else if begun {
		_ = x.response.control().SetWriteDeadline(pastDeadline)
	}
}
