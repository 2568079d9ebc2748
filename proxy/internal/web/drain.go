package web

import (
	"net/http"
	"time"
)

var errDrained = &failure{http.StatusBadGateway, "the stream was closed because its backend is drained"}

// unaryTime is how long the request or the answer of a call may stay open before the call counts as a stream. The
// headers of a unary gRPC call look like those of a stream.
const unaryTime = 3 * time.Second

// EndStreams is End for WebSockets, event streams and streaming calls. Other requests go on.
func (c *Client) EndStreams(matches func(Route) bool) []Route {
	return c.end(errDrained, func(x *exchange) bool { return x.isStreamLocked() && matches(x.route) })
}

func (x *exchange) isStreamLocked() bool {
	answers := !x.route.streamSince.IsZero()
	if !x.route.isCall {
		return answers
	}
	return answers && time.Since(x.route.streamSince) > unaryTime || !x.body.complete.Load() && time.Since(x.started) > unaryTime
}

// setStream records that the answer to a request is a stream.
func (c *Client) setStream(x *exchange) {
	c.mu.Lock()
	defer c.mu.Unlock()
	x.route.streamSince = time.Now()
}
