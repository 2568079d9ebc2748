package upstream

import (
	"context"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/dialer"
)

// RelayGuest sends a guest's message to its backend, and the response to the stream. It returns at the end of the response,
// even if the backend keeps the connection open, and closes that. It calls onHeader with the header of the response.
//
// client ends when the guest's client has left. Most workers do not notice that, so RelayGuest then half-closes the connection
// and goes on waiting, as the POP does for its own requests.
//
// watch may be nil. If it ends the request, RelayGuest tells the guest's POP, and goes on waiting too: the machine may only pause.
func RelayGuest(client context.Context, r *GuestRequest, message []byte, stream dialer.GuestStream, backend net.Conn,
	watch Watch, onHeader func(*http.Response)) error {
	began, done := time.Now(), make(chan struct{})
	defer close(done)
	mayStillWork := func() time.Duration { return max(MaxCancelledTime, r.JobTime-time.Since(began)) }
	defer context.AfterFunc(client, func() {
		select {
		case <-done:
		case <-stream.GivenUp():
		case <-time.After(mayStillWork()):
		}
		_ = backend.SetDeadline(began) // fails only if it is closed
	})()
	response := NewWatchedReader(backend, watch)
	if _, err := backend.Write(message); err != nil { // the backend may have responded all the same
		defer Reset(backend)
	} else {
		defer backend.Close()
		defer context.AfterFunc(client, func() { _ = CloseWrite(backend) })()
	}
	err := SkipResponse(io.TeeReader(response, stream), r.Method, onHeader)
	if !WasAborted(err) {
		return err
	}
	err = writeSilence(stream)
	if backend.SetDeadline(time.Now().Add(mayStillWork())) == nil {
		_, _ = backend.Read(make([]byte, 1)) // any result ends the wait
	}
	return err
}
