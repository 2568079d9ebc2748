package web

import (
	"errors"
	"os"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/backlog"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// Most workers do not notice that their client has left. If its slot were free at once, cancelled requests would
// pile up in the app, which a hard limit is meant to prevent.

// maxCancelledTime is how long a request keeps its slot after its client has left. A job keeps it for the rest of
// its time if that is longer, and also after its timeout.
const maxCancelledTime = 30 * time.Second

// cancelledError means that the client has left or a job has timed out, and that the backend may still work on the
// request. Its connection is open, and must be passed to releaseWhenDone.
type cancelledError struct {
	error
	conn *keptConn
}

// keepsSlotIfCancelled reports whether the reserved backend is an app with a hard limit.
func (x *exchange) keepsSlotIfCancelled() bool {
	return x.choice.Backend.HardLimit > 0 && !x.isFromDirectory()
}

// releaseWhenDone takes the slot from the exchange, and releases it when the backend responds or closes. It does not
// block. An app that watches its client sees the half-close.
func (x *exchange) releaseWhenDone(c *keptConn) {
	x.reportWaste()
	server, cancelled, choice, pickedAt := x.server, &x.site.counters.cancelled, x.choice, x.pickedAt
	x.choice = route.Choice{}
	cancelled.Add(1)
	jobTime := x.site.jobTime(x.request)
	limit := max(maxCancelledTime, jobTime-time.Since(pickedAt))
	go func() {
		if c.SetDeadline(time.Now().Add(limit)) == nil && closeWrite(c.Conn) == nil { // with TLS, a half-close can block
			_, err := c.in.Peek(1) // any result ends the wait
			if jobTime > 0 && errors.Is(err, os.ErrDeadlineExceeded) {
				server.noteLostJob(choice)
			}
		}
		c.Close()
		server.queues.Release(choice, time.Since(pickedAt))
		cancelled.Add(-1)
	}()
}

// reportWaste tells the queue and the overload gate if the client has left while the reserved backend worked.
func (x *exchange) reportWaste() {
	hasLeft := x.request.Context().Err() != nil                         // x.ctx can outlive the client
	wasWorking := !x.response.begun.Load() || x.progress.reading.Load() // some apps send the header before they work
	if hasLeft && wasWorking {
		x.turn.Left()
		if x.waitedInTurn {
			x.server.queues.Wasted(x.choice.Backend.App)
		}
	}
	x.turn, x.waitedInTurn = backlog.Turn{}, false
}
