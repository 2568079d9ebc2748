package proxy

import (
	"context"
	"errors"
	"os"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/outcome"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// Outcomes returns how many clients of each app were served, and how many were not. The app of
// listeners that serve several apps is "".
func (s *Server) Outcomes() map[string]outcome.Counts { return s.web.Outcomes.Counts() }

// countOutcome counts the client at its app, if that is known.
func (c *connInfo) countOutcome(o outcome.Outcome) {
	switch v := c.service; {
	case v.outcomes != nil:
		v.outcomes.Add(o, c.peer.Addr())
	case v != &noService && v.handler == nil:
		c.server.web.Outcomes.Mixed.Add(o, c.peer.Addr())
	}
}

// refusals has the outcomes of connections that end before they have a backend.
var refusals = map[end]outcome.Outcome{
	endNoBackend: outcome.NoBackend, endConnectFailed: outcome.ConnectFailed, endBackendReset: outcome.ConnectFailed,
	endServiceFull: outcome.ServiceFull, endHandshake: outcome.Handshake,
	endDenied: outcome.Denied, endTooMany: outcome.Limited, endTooFast: outcome.Limited,
}

// countEnd counts a connection that has ended, unless onBackendData has counted it as served. Package web
// counts the requests of HTTP clients.
func (c *connInfo) countEnd(why end, byBackend bool, in, out int64, now time.Time) {
	switch {
	case c.answered:
	case c.connectTime == 0:
		if o, refused := refusals[why]; refused {
			c.countOutcome(o)
		}
	case out > 0:
		c.countOutcome(outcome.Served)
	case byBackend && c.slot.CountUnanswered():
		c.countOutcome(outcome.Closed)
	case in > 0 && (byBackend || now.Sub(c.pickedAt) >= route.EarlyEnd):
		c.countOutcome(outcome.Unanswered)
	default:
		c.countOutcome(outcome.NoData)
	}
}

// ClosesAtOnce connects to a backend and sends nothing. It reports whether the backend accepts the connection,
// and closes it within route.EarlyEnd without a byte.
func (s *Server) ClosesAtOnce(ctx context.Context, b *mesh.Backend) bool {
	conn, _, err := s.dial(ctx, b, s.settings.Load().ConnectTimeout)
	if err != nil {
		return errors.Is(err, syscall.ECONNRESET) // it was established before
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.SetDeadline(pastDeadline) })()
	_ = conn.SetDeadline(time.Now().Add(route.EarlyEnd)) // if it fails, so does the read
	n, err := conn.Read(make([]byte, 1))
	return n == 0 && !errors.Is(err, os.ErrDeadlineExceeded)
}
