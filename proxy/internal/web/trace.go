package web

import (
	"net"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/dialer"
	"github.com/edgeproxy/edgeproxy/proxy/internal/upstream"
	"github.com/edgeproxy/edgeproxy/proxy/requestlog"
	"github.com/rs/zerolog"
)

// trace is what only the record of a request needs. The goroutine of the request writes it.
type trace struct {
	via          string // the POP through which the last backend is reached; its region until there is a connection
	home         string // the POP at which the last attempt has taken its slot as a guest, or ""
	givenUp      []requestlog.Try
	isStream     bool  // the answer may last for days
	awaitedStart bool  // part of place was the wait for a sleeping backend
	repeats      int32 // attempts that the option retry has added

	header time.Duration // from the start of the request to the header of its answer
	upload time.Duration // of that, waiting for the client's body
	place  time.Duration // of that, waiting for a place at a backend
	atHome time.Duration // of place, waiting at homes
	body   time.Duration // after it, waiting for the app's body

	held   time.Duration // not spent at the last backend: waiting for the verdict on a suspect or for a provisional key, or before a rescue
	repeat string        // "rescued" or "in_vain" if the option retry has repeated the request, and "silence" if its backend's machine was lost
}

// giveUp records why the reserved backend is left for another, or for an error page.
func (x *outbound) giveUp(cause string) {
	x.trace.givenUp = append(x.trace.givenUp, requestlog.Try{Backend: x.route.Backend, Took: requestlog.ToMillis(time.Since(x.pickedAt)), Cause: cause})
}

// noteCarrier records which POP of a region carries the request's connection. conn may be nil.
func (x *outbound) noteCarrier(conn net.Conn) {
	if c, ok := conn.(*upstream.Conn); ok && mesh.ReachIsRegion(x.choice.Backend.Through) {
		x.trace.via = dialer.CarrierOf(c.Conn)
	}
}

// failureLine begins a line of the log about a failure. It returns nil if there are too many.
func (x *outbound) failureLine(err error) *zerolog.Event {
	e := x.server.sampledLog.Warn()
	if !e.Enabled() {
		return nil
	}
	return x.identify(e.Err(err)).Str("backend", x.route.Backend).Strs("given_up", x.trace.describeGivenUp())
}

func (t *trace) describeGivenUp() (lines []string) {
	for _, try := range t.givenUp {
		lines = append(lines, try.Backend+": "+logged(try.Cause))
	}
	return lines
}
