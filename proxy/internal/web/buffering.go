package web

import (
	"net/http"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/internal/spool"
)

const (
	maxAhead    = 2 << 20                // bytes of a paced answer that wait for the client
	wantedEvery = 250 * time.Millisecond // how often a paused answer checks whether its place is wanted
)

// refusesBuffer reports whether a request or an answer asks to be streamed.
func refusesBuffer(h http.Header) bool {
	incremental, _, _ := strings.Cut(h.Get("Incremental"), ";")
	return incremental == "?1" || strings.EqualFold(h.Get("X-Accel-Buffering"), "no")
}

// isLive reports whether a response is a stream or MJPEG, whose client would fall behind in a buffer. MJPEG is no
// stream for limits and drains: its app works for each viewer, and an <img> does not reconnect.
func isLive(h http.Header) bool {
	return isStream(h) || strings.HasPrefix(strings.ToLower(h.Get("Content-Type")), "multipart/x-mixed-replace")
}

// isResumable reports whether the app keeps a part of this upload, by tus or by the IETF's resumable uploads.
func isResumable(h http.Header) bool {
	return h["Tus-Resumable"] != nil || h["Upload-Complete"] != nil || h["Upload-Draft-Interop-Version"] != nil
}

// isPlayed reports whether a client may well pause an answer, and never read the rest.
func isPlayed(res *http.Response) bool {
	kind, _, _ := strings.Cut(res.Header.Get("Content-Type"), "/")
	return res.StatusCode == http.StatusPartialContent || strings.EqualFold(kind, "video") || strings.EqualFold(kind, "audio")
}

// pacedPipe stays at most maxAhead ahead of the client, except while the cache stores the answer or its place is wanted.
type pacedPipe struct {
	x    *exchange
	pipe *spool.Pipe
}

func (p pacedPipe) Write(b []byte) (int, error) {
	for ready := false; !ready; {
		ready = p.x.caching.isFilling() || p.x.isPlaceWanted() || p.pipe.AwaitBelow(maxAhead, wantedEvery)
	}
	return p.pipe.Write(b)
}

// isPlaceWanted reports whether the request should leave its backend soon. After an upgrade that always holds, since
// the old process does not see the requests that wait.
func (x *exchange) isPlaceWanted() bool {
	c, s := x.choice, x.server
	return c.Slot != nil && (x.client.listener.shedding.Load() || s.queues.IsWaiting(c.Backend.App) || s.cfg.Router.IsWanted(c, time.Now()))
}
