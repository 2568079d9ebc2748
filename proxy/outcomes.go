package proxy

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/dialer"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
	"github.com/edgeproxy/edgeproxy/proxy/retry"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/outlier"
)

// Outcomes returns how many clients of each app were served, and how many were not. The app of
// listeners that serve several apps is "".
func (s *Server) Outcomes() map[string]outcome.Counts { return s.web.Outcomes.Counts() }

// Outliers returns the state of outlier ejection. Nothing is ejected unless its comparisons have a receiver.
func (s *Server) Outliers() *outlier.Tracker { return s.web.Outliers }

// Retries returns what the option retry knows about each service.
func (s *Server) Retries() *retry.Ledgers { return &s.web.Retries }

// Clients returns the source of Outcomes, for the POP that judges them.
func (s *Server) Clients() *outcome.Apps { return &s.web.Outcomes }

// shortages counts the times that the server could not take a client.
type shortages struct{ connections, files atomic.Uint64 }

// Shortages returns how often the server has had to keep clients waiting because it was at MaxConnections, and how
// often it has been out of file descriptors.
func (s *Server) Shortages() (connections, files uint64) {
	return s.shortages.connections.Load(), s.shortages.files.Load()
}

func (s *Server) countShortage(err error) {
	if limit := int64(s.settings.Load().MaxConnections); err == errTooManyConns && limit > 0 && s.Active() >= limit {
		s.shortages.connections.Add(1)
	} else if err == errTooManyConns || errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) {
		s.shortages.files.Add(1)
	}
}

// counter returns the counter of the client's app, or nil if that is not known.
func (c *connInfo) counter() *outcome.Counter {
	if v := c.service; v.outcomes != nil || v == &noService || v.handler != nil {
		return v.outcomes
	}
	return &c.server.web.Outcomes.Mixed
}

// wait returns what a relayed client waits for after these numbers of bytes, or the kind 0. Only the start of a
// connection is judged: later, silence may be an idle session.
func (c *connInfo) wait(in, out int64, length time.Duration) outcome.Wait {
	w := outcome.Wait{Client: c.peer.Addr(), Backend: c.slot.Streak(), Began: c.pickedAt, Length: length}
	switch {
	case out == 0 && in == 0:
		w.Kind = outcome.Greeting
	case out == 0:
		w.Kind = outcome.FirstAnswer
	case in > 0 && out <= maxRefusal && atomic.LoadInt32(&c.inAtAnswer) == 0:
		w.Kind = outcome.AfterGreeting
	}
	return w
}

// countedWait in connInfo.waited means that the client was counted as failed for its wait.
const countedWait = -1

// checkWait is called about once a second with the time since the last byte. It counts a client that has waited
// far too long, and reports whether it must be called again even if no byte moves.
func (c *connInfo) checkWait(in, out int64, quiet time.Duration) (again bool) {
	if c.connectTime == 0 || c.counter() == nil {
		return false
	}
	w, before := c.wait(in, out, quiet), atomic.LoadInt32(&c.waited)
	if before == countedWait || !c.counter().Judges(w) || !atomic.CompareAndSwapInt32(&c.waited, before, clip32(quiet.Milliseconds())) {
		return false
	}
	if c.counter().Waits(w) {
		atomic.StoreInt32(&c.waited, countedWait)
		return false
	}
	return true
}

// endWait returns the length of the wait that ends now, and whether checkWait has counted the client.
func (c *connInfo) endWait() (length time.Duration, counted bool) {
	if atomic.LoadInt32(&c.waited) == 0 {
		return 0, false
	}
	if ms := atomic.SwapInt32(&c.waited, 0); ms != countedWait {
		return time.Duration(ms) * time.Millisecond, false
	}
	c.counter().EndWait()
	return time.Since(c.pickedAt), true
}

// countAnswer is called for the backend's first bytes, and after a greeting also for its first answer. If the app
// usually sends both, a greeting is no success yet: the client counts with the answer, or when it ends. Nor is an
// answer that may be the backend's refusal.
func (c *connInfo) countAnswer(kind outcome.Kind) {
	counter := c.counter()
	if counter == nil {
		return
	}
	w := outcome.Wait{Kind: kind, Client: c.peer.Addr(), Backend: c.slot.Streak(), Began: c.pickedAt}
	if w.Length, w.Overdue = c.endWait(); !counter.Judges(w) { // checkWait has not measured it
		w.Length = time.Since(c.pickedAt)
	}
	counter.Answered(w)
	due := !w.Overdue && (kind != outcome.AfterGreeting || c.uncounted)
	awaitsAnswer := kind == outcome.Greeting && counter.Judges(outcome.Wait{Kind: outcome.AfterGreeting, Began: c.pickedAt})
	c.uncounted = due && (awaitsAnswer || c.dialogue().MayBeRefused())
	if due && !c.uncounted {
		counter.AddAt(outcome.Served, w)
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
	counter, client := c.counter(), c.peer.Addr()
	if counter == nil {
		return
	}
	length, counted := c.endWait()
	endedByBackend := byBackend || c.refused
	switch {
	case counted:
		w := c.wait(in, out, length)
		w.Overdue = true
		counter.Left(w) // learns from long polls
	case out > 0 && c.slot != nil && endedByBackend && c.wasTurnedAway(in, out, now):
		if c.uncounted || !c.answered { // the first one may have counted as served
			counter.AddAt(outcome.TurnedAway, outcome.Wait{Client: client, Backend: c.slot.Streak()})
		}
	case c.answered && (length == 0 || byBackend):
		c.countGreeted()
	case c.connectTime == 0:
		if o, refused := refusals[why]; refused {
			if counter.Add(o, client); o != outcome.Handshake {
				c.addVisit(o, outcome.Refused, "")
			}
		}
	case c.answered: // with a greeting
		w := c.wait(in, out, length)
		if o := counter.Left(w); o != outcome.NoData {
			counter.AddAt(o, w)
		} else {
			c.countGreeted()
		}
	case out > 0:
		counter.Add(outcome.Served, client)
	case byBackend && c.slot.CountUnanswered():
		counter.Add(outcome.Closed, client)
	case byBackend && in > 0:
		counter.Add(outcome.Unanswered, client)
		counter.AddBreak(c.wait(in, out, 0))
	case byBackend:
		counter.Add(outcome.NoData, client)
	default:
		w := c.wait(in, out, now.Sub(c.pickedAt))
		counter.AddAt(counter.Left(w), w)
	}
}

// addVisit tells a web site of a refused connection, or of the handshake for a name.
func (c *connInfo) addVisit(o outcome.Outcome, grade outcome.Grade, name string) {
	if v := c.service; v.site != nil && v.outcomes != nil && (name != "" || o != outcome.Handshake) {
		v.outcomes.Site.Add(&outcome.Visit{Outcome: o, App: v.App, Grade: grade, Time: c.started, Client: c.peer.Addr(), Host: name})
	}
}

// countGreeted counts a client as served that has ended after the greeting. That says nothing about its backend.
func (c *connInfo) countGreeted() {
	if c.uncounted {
		c.counter().Add(outcome.Served, c.peer.Addr())
	}
}

// TryConnect connects to a backend as its clients do, and sends nothing. It returns the time until the backend accepted.
func (s *Server) TryConnect(ctx context.Context, b *mesh.Backend) (time.Duration, error) {
	to, timeout := dialer.To(b), s.settings.Load().ConnectTimeout
	if service, ok := s.router.Snapshot().BackendService(b.App); ok {
		timeout = cmp.Or(service.ConnectTimeout, timeout)
		if service.HTTP == mesh.H2C {
			to.Protocol = dialer.HTTP2
		}
	}
	conn, rtt, err := s.dial(ctx, to, timeout)
	if err == nil {
		conn.Close()
	}
	return rtt, err
}

// ClosesAtOnce connects to a backend and sends nothing. It reports whether the backend accepts the connection,
// and closes it within route.EarlyEnd without a byte.
// The backend of a site must then also close on a request, because a short header timeout looks the same.
func (s *Server) ClosesAtOnce(ctx context.Context, b *mesh.Backend) bool {
	service, exists := s.router.Snapshot().BackendService(b.App)
	isSite := exists && service.HTTP != ""
	closes, _ := s.ProbeSilently(ctx, b)
	if closes && isSite {
		closes, _ = s.closesAfter(ctx, b, "OPTIONS * HTTP/1.0\r\n\r\n")
	}
	return closes
}

// ProbeSilently is ClosesAtOnce without a request. closes allows the backend all of route.EarlyEnd. quickly means
// within 250 ms plus round trips, which is too soon for a server's timeout.
func (s *Server) ProbeSilently(ctx context.Context, b *mesh.Backend) (closes, quickly bool) {
	return s.closesAfter(ctx, b, "")
}

// forwarderDelay is the time in which a forwarder closes a connection if its app is dead.
const forwarderDelay = 250 * time.Millisecond

// quickClose returns the time after a connect in which the close of a forwarder arrives, with one round trip to spare.
func quickClose(b *mesh.Backend, rtt time.Duration) time.Duration {
	if b.Through != "" { // on a link, the close follows the answer to the connect without another round trip
		return forwarderDelay + rtt
	}
	return forwarderDelay + 2*rtt
}

// wasReset reports whether a connect has failed after the backend accepted it. A link passes on only the error's text.
func wasReset(err error) bool {
	return errors.Is(err, syscall.ECONNRESET) || strings.HasSuffix(err.Error(), "connect: "+syscall.ECONNRESET.Error())
}

// closesAfter is ProbeSilently, but sends the request unless that is "".
func (s *Server) closesAfter(ctx context.Context, b *mesh.Backend, request string) (closes, quickly bool) {
	conn, rtt, err := s.dial(ctx, dialer.To(b), s.settings.Load().ConnectTimeout)
	if err != nil {
		closes = wasReset(err)
		return closes, closes
	}
	connected := time.Now()
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.SetDeadline(pastDeadline) })()
	_ = conn.SetDeadline(connected.Add(route.EarlyEnd)) // if it fails, so does the read
	if request != "" {
		_, _ = conn.Write([]byte(request)) // likewise
	}
	n, err := conn.Read(make([]byte, 1))
	closes = n == 0 && !errors.Is(err, os.ErrDeadlineExceeded)
	return closes, closes && time.Since(connected) < quickClose(b, rtt)
}

// SpeaksTLS connects to a backend, and reports whether it answers a TLS handshake within route.EarlyEnd.
func (s *Server) SpeaksTLS(ctx context.Context, b *mesh.Backend) bool {
	conn, _, err := s.dial(ctx, dialer.To(b), s.settings.Load().ConnectTimeout)
	if err != nil {
		return false
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, route.EarlyEnd)
	defer cancel()
	return tls.Client(conn, &tls.Config{InsecureSkipVerify: true}).HandshakeContext(ctx) == nil // it sends no data
}
