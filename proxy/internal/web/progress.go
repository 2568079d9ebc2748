package web

import (
	"cmp"
	"errors"
	"strings"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/internal/failure"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// progress is what a request needs to judge how its client fares.
type progress struct {
	headerWait time.Duration // 0 for a request with a body, whose upload takes time
	afterBody  time.Duration // headerWait for a request with a body: since all of it came, and a backend was picked
	callError  string        // see grpcServerErrors
	reading    atomic.Bool   // the answer has begun, and the next piece is awaited from the backend
	isQueued   atomic.Bool   // it waits for a slot or a restart
	cut        bool          // exchange.err is from the answer, not from an error page

	// Guarded by client.mu.
	overdue         bool // it was counted while it waited
	counted         bool
	backend         *outcome.Streak // nil until one is picked
	choice          route.Choice    // of that backend; it stays after the slot is released
	since           time.Time       // of the first check that found the answer stalled; zero if it is not
	length, longest time.Duration   // of the present wait for the backend, and of all
	drainedAt       time.Time       // when the present drain has found the stream
}

func (x *outbound) wait(length time.Duration) outcome.Wait {
	r := x.request
	return outcome.Wait{Kind: outcome.KindOf(r.Method, r.RequestURI), Client: x.route.Client.Addr(), Backend: x.progress.backend, Began: x.started, Length: length}
}

// noteHeaderWait records how long the request has waited for the header, which came at the given time since its start.
func (x *outbound) noteHeaderWait(took time.Duration) {
	if x.request.ContentLength == 0 {
		x.progress.headerWait = took - x.trace.held // or it would become the usual wait
	} else if bodyEnd := time.Duration(x.body.endedAt.Load()); bodyEnd != 0 {
		x.progress.afterBody = took - max(bodyEnd, x.pickedAt.Sub(x.started))
	}
}

// checkWaitLocked counts the client as failed if it has waited far too long for its backend. The time in which
// the client sends or does not read is its own.
func (x *outbound) checkWaitLocked(now time.Time) {
	p, begun := &x.progress, x.delivery.begun.Load()
	awaitsBackend := p.backend != nil && x.body.complete.Load() && (!begun || p.reading.Load())
	if p.counted || !awaitsBackend || x.site.isJob(x.request) {
		p.since, p.length = time.Time{}, 0
		return
	}
	if p.length = now.Sub(x.lastActive); begun {
		p.since = cmp.Or(p.since, now)
		p.length = min(p.length, now.Sub(p.since))
	}
	p.longest = max(p.longest, p.length)
	p.overdue = p.overdue || x.outcomes().Waits(x.wait(p.length))
	if !begun && x.outcomes().IsLate(x.wait(p.length)) {
		x.outliers().doubt(true)
	}
	if !begun {
		x.sticky.checkAffinityLocked(x, now)
	}
}

// blame records that the reserved backend has ended a connection without a valid answer. It returns the failure
// for the client.
func (x *outbound) blame(err error) *failure.Error {
	slot := x.choice.Slot
	slot.CountUnanswered()
	if !x.body.broken.Load() && !errors.Is(err, errBodyGone) {
		w := x.wait(0)
		w.Backend = slot.Streak()
		x.outcomes().AddBreak(w)
		x.outliers().doubt(false)
	}
	if slot.SpeaksTLS() || strings.Contains(err.Error(), `"\x15\x03`) { // a TLS alert, as upstream.http1Reader.peekHead quotes it
		return failure.SpeaksTLS
	}
	return failure.Broke
}

// countOwnRequest is summary.count for a request without a visitor. err is its failure, or nil.
func (x *outbound) countOwnRequest(err error) { (&summary{outbound: x, err: err}).count() }
