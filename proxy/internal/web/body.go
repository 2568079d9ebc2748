package web

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

const (
	maxPrefetch = 64 << 10 // a body up to this length is read before a backend is picked
	maxReplayed = 1 << 20  // bytes of a body that are held for a replay
	maxHeld     = 64 << 20 // bytes that are held of all requests; further bodies are only streamed

	// discardTime is how long the rest of a body is read after its answer. Closing the connection at once
	// would reset it, and the client could lose the answer.
	discardTime = time.Second
)

var errBodyGone = errors.New("the POP has not kept the request body: it keeps at most 1 MB per request and 64 MB in total")

// body is the body of a request. It holds the bytes that it has read, up to a limit, so that the request can
// be sent again. An attempt may still read it after it has failed.
type body struct {
	x          *exchange
	prefetched bool         // prepare has read all of it
	bytes      atomic.Int64 // from the client, also after an upgrade
	complete   atomic.Bool  // the client has sent all of it
	readAt     atomic.Int64 // time from the start of the request to that of a Read that waits; 0: none waits
	reader     atomic.Pointer[bodyReader]
	dropped    atomic.Bool // held lacks bytes that were read
	broken     atomic.Bool // reading has failed

	mu     sync.Mutex // held during a Read
	held   []byte
	limit  int // of held
	err    error
	closed bool
}

func (b *body) init(x *exchange) {
	b.x = x
	b.complete.Store(x.request.ContentLength == 0)
}

// prepare reads a short body, so that a slow client takes no place at a backend. Other bodies are streamed.
func (b *body) prepare() error {
	r := b.x.request
	if r.ContentLength == 0 {
		return nil
	}
	if b.x.site.service.Replay && r.ContentLength <= maxReplayed {
		b.limit = maxReplayed
	}
	if r.ContentLength < 0 || r.ContentLength > maxPrefetch || r.Header["Expect"] != nil || !b.grow(int(r.ContentLength)) {
		return b.x.response.control.EnableFullDuplex() // otherwise HTTP/1 discards the body when the answer begins
	}
	b.held = b.held[:r.ContentLength]
	if _, err := io.ReadFull(source{b}, b.held); err != nil {
		return errMalformed.because(err)
	}
	b.prefetched = true
	return nil
}

// grow gives held this capacity. It returns false if the server holds too much already.
func (b *body) grow(capacity int) bool {
	more := int64(capacity - cap(b.held))
	if b.x.server.heldBytes.Add(more) > maxHeld {
		b.x.server.heldBytes.Add(-more)
		return false
	}
	b.held = append(make([]byte, 0, capacity), b.held...)
	return true
}

// source reads a body from the client.
type source struct{ body *body }

func (s source) Read(p []byte) (int, error) {
	b := s.body
	b.readAt.Store(int64(time.Since(b.x.started)) + 1)
	n, err := b.x.request.Body.Read(p)
	b.readAt.Store(0)
	if total := b.bytes.Add(int64(n)); err == io.EOF || total == b.x.request.ContentLength {
		b.complete.Store(true)
	} else if err != nil {
		b.broken.Store(true)
	}
	return n, err
}

// waitedFor returns how long a Read has been waiting for the client, or 0.
func (b *body) waitedFor() time.Duration {
	if at := b.readAt.Load(); at != 0 {
		return time.Since(b.x.started) - time.Duration(at)
	}
	return 0
}

// open returns a reader of the whole body, and ends the one before it. It is http.Request.GetBody.
func (b *body) open() (io.ReadCloser, error) {
	if b.dropped.Load() {
		return nil, errBodyGone
	}
	if b.prefetched {
		return io.NopCloser(bytes.NewReader(b.held)), nil
	}
	r := &bodyReader{body: b}
	b.reader.Store(r)
	return r, nil
}

// bodyReader reads the held bytes of a body, and then the rest from the client.
type bodyReader struct {
	body   *body
	offset int64
}

func (r *bodyReader) Read(p []byte) (n int, err error) {
	b := r.body
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.closed || b.reader.Load() != r:
		return 0, http.ErrBodyReadAfterClose
	case r.offset < int64(len(b.held)):
		n = copy(p, b.held[r.offset:])
	case b.dropped.Load() && r.offset < b.bytes.Load(): // the reader before it has taken them
		return 0, errBodyGone
	case b.err != nil:
		return 0, b.err
	default:
		n, b.err = source{b}.Read(p)
		err = b.err
		b.holdLocked(p[:n])
	}
	r.offset += int64(n)
	return n, err
}

// Close does nothing: the next attempt may need the body.
func (r *bodyReader) Close() error { return nil }

func (b *body) holdLocked(p []byte) {
	need := len(b.held) + len(p)
	if b.dropped.Load() || need > b.limit || need > cap(b.held) && !b.grow(min(2*need, b.limit)) {
		b.dropped.Store(true)
		b.releaseLocked()
		return
	}
	b.held = append(b.held, p...)
}

func (b *body) releaseLocked() {
	b.x.server.heldBytes.Add(-int64(cap(b.held)))
	b.held = nil
}

// close waits until no attempt reads the body, which net/http forbids after a handler has returned.
func (b *body) close() {
	switch r := b.x.request; {
	case r.ContentLength == 0:
		return
	case b.complete.Load():
	case r.ProtoMajor == 1:
		if b.x.response.status != statusClientLeft {
			_ = b.x.response.control.Flush() // if it fails, the client has left
		}
		_ = b.x.response.control.SetReadDeadline(time.Now().Add(discardTime))
	default:
		_ = r.Body.Close() // never fails
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
	b.releaseLocked()
}
