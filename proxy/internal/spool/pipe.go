package spool

import (
	"io"
	"sync"
	"time"
)

// Pipe is like io.Pipe, but its writer waits for the reader only while a Buffer is full. It then overwrites what
// the reader has taken, and so goes on at the reader's pace: a long pause would make a server give up.
// One goroutine may write while another reads.
type Pipe struct {
	mu      sync.Mutex
	changed sync.Cond
	buffer  Buffer
	offset  int64 // of the next byte to read
	full    bool
	wrapped int64 // bytes at the start of the file that follow those of the full buffer
	end     error // what Read returns after the last byte; nil while more may come
	closed  bool
}

// NewPipe returns a pipe that takes over an empty buffer.
func NewPipe(buffer Buffer) *Pipe {
	p := &Pipe{buffer: buffer}
	p.changed.L = &p.mu
	return p
}

// Write adds b, and waits if there is no room for it.
func (p *Pipe) Write(b []byte) (n int, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	defer p.changed.Broadcast()
	for p.full && !p.closed && p.wrapped+int64(len(b)) > min(p.offset, p.buffer.inFile) {
		p.changed.Wait()
	}
	switch {
	case p.closed:
		return 0, io.ErrClosedPipe
	case p.full && len(b) > 0:
		n, err = p.buffer.file.WriteAt(b, p.wrapped)
		p.wrapped += int64(n)
		return n, err
	}
	p.full = p.full || !p.buffer.Append(b)
	return len(b), nil
}

// AwaitBelow waits until fewer than n bytes are unread, or the pipe is closed. It returns false after the timeout.
func (p *Pipe) AwaitBelow(n int64, timeout time.Duration) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	expired := false
	defer time.AfterFunc(timeout, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		expired = true
		p.changed.Broadcast()
	}).Stop()
	for p.buffer.Len()-p.offset+p.wrapped >= n && !p.closed && !expired {
		p.changed.Wait()
	}
	return !expired
}

// EndWith makes Read return err after the last byte, or io.EOF if err is nil.
func (p *Pipe) EndWith(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.end = err; err == nil {
		p.end = io.EOF
	}
	p.changed.Broadcast()
}

// Read waits for at least one byte, or for the end.
func (p *Pipe) Read(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.buffer.Len() == 0 && p.end == nil && !p.closed {
		p.changed.Wait()
	}
	switch {
	case p.closed:
		return 0, io.ErrClosedPipe
	case p.buffer.Len() == 0:
		return 0, p.end
	}
	defer p.changed.Broadcast()
	n, err := p.buffer.Copy(b, p.offset)
	if p.offset += int64(n); p.offset == p.buffer.Len() {
		p.buffer.truncate(p.wrapped)
		p.offset, p.wrapped, p.full = 0, 0, false
	}
	if err == nil && p.buffer.Len() == 0 {
		err = p.end
	}
	return n, err
}

// Close releases the buffer, and ends Read and Write. It is safe to call twice.
func (p *Pipe) Close() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	p.buffer.Release()
	p.changed.Broadcast()
	return nil
}
