package gossip

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"time"
)

// frameError means that a peer has sent an invalid frame. It ends the stream.
type frameError struct {
	oversized, truncated bool // if neither is set, the content was not valid
	err                  error
}

func (e *frameError) Error() string { return "invalid message from another POP: " + e.err.Error() }
func (e *frameError) Unwrap() error { return e.err }

// malformedError returns a frameError for invalid content.
func malformedError(err error) error { return &frameError{err: err} }

// frameReader reads frames from a stream. It allocates memory only for data that has arrived, so a
// frame that claims to be long costs nothing.
type frameReader struct {
	r    *bufio.Reader
	max  int
	body []byte
}

func newFrameReader(r io.Reader, limit int) *frameReader {
	return &frameReader{r: bufio.NewReaderSize(r, 16<<10), max: limit}
}

const readChunk = 64 << 10

// next reads a frame and returns its kind and body. The body is valid until the next call. The error
// is io.EOF if the stream ended between two frames, and a frameError if the frame is not valid.
func (f *frameReader) next() (kind, []byte, error) {
	var head [frameHeader]byte
	if n, err := io.ReadFull(f.r, head[:]); err != nil {
		if n > 0 && errors.Is(err, io.ErrUnexpectedEOF) {
			err = &frameError{truncated: true, err: err}
		}
		return 0, nil, err
	}
	size := int64(binary.BigEndian.Uint32(head[:4])) - 1
	if size < 0 {
		return 0, nil, malformedError(errors.New("the replication message has no type"))
	}
	if size > int64(f.max) {
		return 0, nil, &frameError{oversized: true, err: fmt.Errorf("the replication message has %d bytes, the limit is %d", size, f.max)}
	}
	f.body = f.body[:0]
	for len(f.body) < int(size) {
		start := len(f.body)
		f.body = append(f.body, make([]byte, min(int(size)-start, readChunk))...)
		if _, err := io.ReadFull(f.r, f.body[start:]); err != nil {
			if errors.Is(err, io.ErrUnexpectedEOF) || err == io.EOF {
				err = &frameError{truncated: true, err: io.ErrUnexpectedEOF}
			}
			return 0, nil, err
		}
	}
	return kind(head[4]), f.body, nil
}

// timeoutReader reads from a connection. A Read fails if no data arrives within timeout. It calls
// onRead with the number of bytes of each Read.
type timeoutReader struct {
	conn     net.Conn
	timeout  time.Duration
	deadline time.Time // if set, it replaces timeout
	onRead   func(n int)

	waitingSince atomic.Pointer[time.Time] // nil outside of Read
}

// waited returns for how long a Read has been waiting, or 0. It is safe for concurrent use.
func (p *timeoutReader) waited() time.Duration {
	if since := p.waitingSince.Load(); since != nil {
		return time.Since(*since)
	}
	return 0
}

func (p *timeoutReader) Read(b []byte) (int, error) {
	deadline := p.deadline
	if deadline.IsZero() {
		deadline = time.Now().Add(p.timeout)
	}
	if err := p.conn.SetReadDeadline(deadline); err != nil {
		return 0, err
	}
	p.waitingSince.Store(new(time.Now()))
	n, err := p.conn.Read(b)
	p.waitingSince.Store(nil)
	if n > 0 {
		p.onRead(n)
	}
	return n, err
}
