package proxy

import (
	"errors"
	"net"
	"sync"

	"golang.org/x/sys/unix"
)

const (
	pipeSize   = 1 << 20 // bytes that a pipe holds, and that one splice moves at most
	maxPipes   = 64      // upper limit of the number of pipes
	fdsPerPipe = 32      // at most one pipe for this many descriptors of the process limit
)

var errNoPipe = errors.New("this POP has no free pipe for splice (zero-copy relaying)")

// pipe carries bytes from one socket to another inside the kernel.
type pipe struct{ r, w int }

func (p pipe) close() {
	unix.Close(p.r)
	unix.Close(p.w)
}

// pipes are borrowed only while bytes are in flight, so an idle connection holds none.
// Slow readers keep theirs, so the number is limited: connections need the descriptors.
// Without a pipe, a buffer is used.
var pipes pipePool

type pipePool struct {
	mu       sync.Mutex
	idle     []pipe
	borrowed int
}

// pipesAllowed returns the maximum number of pipes.
var pipesAllowed = sync.OnceValue(func() int {
	var limit unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_NOFILE, &limit) != nil {
		return maxPipes
	}
	return int(min(max(limit.Cur/fdsPerPipe, 1), maxPipes))
})

func (pp *pipePool) get() (pipe, error) {
	pp.mu.Lock()
	if pp.borrowed >= pipesAllowed() {
		pp.mu.Unlock()
		return pipe{}, errNoPipe
	}
	pp.borrowed++
	if n := len(pp.idle); n > 0 {
		p := pp.idle[n-1]
		pp.idle = pp.idle[:n-1]
		pp.mu.Unlock()
		return p, nil
	}
	pp.mu.Unlock()
	var fds [2]int
	if err := unix.Pipe2(fds[:], unix.O_CLOEXEC|unix.O_NONBLOCK); err != nil {
		pp.mu.Lock()
		pp.borrowed--
		pp.mu.Unlock()
		return pipe{}, err
	}
	// If this fails because of the user's quota of pipe pages, the default of 64 KiB stays.
	_, _ = unix.FcntlInt(uintptr(fds[1]), unix.F_SETPIPE_SZ, pipeSize)
	return pipe{fds[0], fds[1]}, nil
}

// put returns an empty pipe to the pool.
func (pp *pipePool) put(p pipe) {
	pp.mu.Lock()
	defer pp.mu.Unlock()
	pp.borrowed--
	pp.idle = append(pp.idle, p)
}

// discard closes a pipe that still has bytes: another connection must never get them.
func (pp *pipePool) discard(p pipe) {
	pp.mu.Lock()
	pp.borrowed--
	pp.mu.Unlock()
	p.close()
}

// splice moves bytes from src to dst inside the kernel until src has no more for now or an
// error occurs, which it stores in d.err. It returns true if src must be read in another way.
//
// If urgent data (RFC 6093) is next, splice reports no data or the end of the stream,
// whatever follows. Only a read can tell them apart, and it skips the urgent data.
func (d *direction) splice() bool {
	p, err := pipes.get()
	if err != nil {
		d.useSplice = false
		return true // use the buffer instead
	}
	total := 0
	for d.session.endReason.Load() == uint32(endOpen) {
		n, err := unix.Splice(d.src.fd, nil, p.w, nil, pipeSize, unix.SPLICE_F_NONBLOCK|unix.SPLICE_F_MOVE)
		if n > 0 {
			if d.err = d.flush(p, int(n)); d.err != nil {
				pipes.discard(p)
				return false
			}
			total += int(n)
			continue
		}
		if err == unix.EINTR {
			continue
		}
		pipes.put(p)
		d.useSplice = total >= bufferSize
		switch err {
		case nil, unix.EAGAIN:
			return true
		case unix.EINVAL, unix.ENOSYS, unix.EPERM, unix.EOPNOTSUPP: // not supported by this socket, kernel or sandbox
			d.useSplice = false
			return true
		default:
			d.err = err
		}
		return false
	}
	pipes.put(p)
	d.err = net.ErrClosed
	return false
}

// flush moves the n bytes in the pipe to dst. It waits while dst accepts none. The
// error is a *writeError.
func (d *direction) flush(p pipe, n int) error {
	for n > 0 {
		before := d.beginWrite(n)
		m, err := unix.Splice(p.r, nil, d.dst.fd, nil, n, unix.SPLICE_F_NONBLOCK|unix.SPLICE_F_MOVE)
		if m > 0 {
			d.countDelivered(m, before)
			n -= int(m)
		}
		switch err {
		case nil, unix.EINTR:
		case unix.EAGAIN:
			return d.flushWhenWritable(p, n)
		default:
			return &writeError{err}
		}
	}
	return nil
}

// flushWhenWritable is flush for a dst that accepts no more for now.
func (d *direction) flushWhenWritable(p pipe, n int) error {
	return d.whenWritable(func() error {
		for n > 0 {
			before := d.beginWrite(n)
			m, err := unix.Splice(p.r, nil, d.dst.fd, nil, n, unix.SPLICE_F_NONBLOCK|unix.SPLICE_F_MOVE)
			if m > 0 {
				d.countDelivered(m, before)
				n -= int(m)
			}
			if err != nil && err != unix.EINTR {
				return err
			}
		}
		return nil
	})
}
