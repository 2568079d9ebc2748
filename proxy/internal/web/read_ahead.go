package web

import (
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
	"github.com/edgeproxy/edgeproxy/proxy/internal/spool"
)

// A buffered response goes straight from its backend to its client while it moves at directRate, because a buffer would
// free the backend little sooner. The bytes that have moved between two checks earn the time until the next one.
const (
	directRate    = 50 << 20              // bytes a second
	minDirectTime = 5 * time.Millisecond  // until the first check; a response that earns less goes through the buffer
	maxDirectTime = 20 * time.Millisecond // between two checks
)

// readAhead is the body of a response that must not wait for a slow client. Once the response is too slow, another
// goroutine reads the rest into a pipe.
type readAhead struct {
	x       *exchange
	res     *http.Response
	filling sync.WaitGroup

	mu        sync.Mutex
	pipe      *spool.Pipe // nil while reads are direct
	timer     *time.Timer // of the next check; nil if reads were never direct
	unchecked int         // bytes of direct reads since the last check
	state     aheadState
}

type aheadState uint8

const (
	awaitsClient   aheadState = iota // between two direct reads
	awaitsBackend                    // in a direct read
	hasMissedCheck                   // in a direct read, which must start the timer again
	isPastDirect                     // the pipe is in use, or the response has ended
)

// answerAhead passes a response on as fast as the client takes it, and leaves the backend as soon as that has sent all.
func (x *exchange) answerAhead(res *http.Response, pending bool) error {
	body := &readAhead{x: x, res: res}
	body.begin()
	err := x.passBody(res, body, pending, func() {})
	body.close()
	if err != nil && !x.caching.isFilling() {
		x.cancel(nil) // ends the wait for the backend
	}
	body.filling.Wait()
	return err
}

// begin uses the pipe from the start if other requests wait for the slot, or if the client still uploads.
func (r *readAhead) begin() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.x.body.isUploading() || r.x.isPlaceWanted() {
		r.usePipeLocked()
		return
	}
	r.timer = time.AfterFunc(minDirectTime, r.check)
}

// check is called by the timer. It ends the direct reads unless they have earned more time.
func (r *readAhead) check() {
	r.mu.Lock()
	defer r.mu.Unlock()
	earned := time.Duration(r.unchecked) * time.Second / directRate
	r.unchecked = 0
	switch {
	case r.state == isPastDirect:
	case r.state == awaitsBackend:
		r.state = hasMissedCheck
	case earned < minDirectTime || r.x.isPlaceWanted():
		r.usePipeLocked()
	default:
		r.timer.Reset(min(earned, maxDirectTime))
	}
}

func (r *readAhead) usePipeLocked() {
	x := r.x
	r.state, r.pipe = isPastDirect, spool.NewPipe(x.server.cfg.Store.NewBuffer(x.route.Client.Addr()))
	var to io.Writer = r.pipe
	if httpmsg.IsPlayed(r.res) || httpmsg.RefusesBuffer(r.res.Header) { // the latter is here only for the cache
		to = pacedPipe{x, r.pipe}
	}
	r.filling.Go(func() {
		err := spool.Copy(to, r.res.Body)
		r.pipe.EndWith(err)
		if err == nil {
			x.awaitUpload(r.res)
		}
		r.leaveBackend()
	})
}

// Read must not be called again after an error or the end.
func (r *readAhead) Read(b []byte) (int, error) {
	if !r.beginDirectRead() {
		return r.pipe.Read(b)
	}
	n, err := r.res.Body.Read(b)
	if err != nil {
		r.close()
	} else {
		r.endDirectRead(n)
	}
	return n, err
}

// beginDirectRead returns false if the pipe is in use.
func (r *readAhead) beginDirectRead() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.state == isPastDirect {
		return false
	}
	r.state = awaitsBackend
	return true
}

func (r *readAhead) endDirectRead(n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.state == hasMissedCheck {
		r.timer.Reset(minDirectTime)
	}
	r.state = awaitsClient
	r.unchecked += n
}

// close drops what the client has not taken. It is safe to call twice.
func (r *readAhead) close() {
	r.mu.Lock()
	wasDirect := r.state != isPastDirect
	r.state = isPastDirect
	r.mu.Unlock()
	if wasDirect {
		r.timer.Stop()
		r.leaveBackend()
	} else if r.pipe != nil {
		r.pipe.Close()
	}
}

func (r *readAhead) leaveBackend() {
	x := r.x
	x.caching.finishFill(r.res.Body) // if the client has left
	r.res.Body.Close()
	x.client.setLeftBackend(&x.outbound)
	x.releaseBackend()
}
