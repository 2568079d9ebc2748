package mux

import (
	"context"
	"errors"
	"net"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/dialer"
	pool "github.com/libp2p/go-buffer-pool"
	"golang.org/x/sys/unix"
)

const (
	requestTimeout  = 5 * time.Second // until the ID of the backend has arrived
	lastDataTimeout = 3 * time.Second // for a backend to read the rest from a client that has gone
	noTimeout       = time.Hour       // of a connect; the kernel gives up long before
)

// serveClient connects one client to its backend, and copies data until the connection ends. The
// caller has added it to t.active.
func (t *Mux) serveClient(c *clientConn) {
	defer t.active.Add(-1)
	defer c.slot.set(false)
	id, err := t.readRequest(c)
	if err == nil && id == dialer.GuestID && t.cfg.Host != nil {
		t.serveGuest(c)
		return
	}
	var to destination
	if err == nil {
		to, err = t.connectBackend(c, id)
	}
	if err != nil {
		t.log.Debug().Err(err).Str("peer", c.link.peer.name).Msg("cannot connect another POP's client to a backend")
		_ = c.Close()
		return
	}
	t.served.Add(1)
	t.addRelayed(c, to)
	limitHandshake(c, to)
	relay(c, to.conn)
	c.stopHandshakeTimer()
	t.removeRelayed(c)
}

func (t *Mux) addRelayed(c *clientConn, to destination) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.relayed[c] = to
	c.slot.set(!c.link.isLost)
}

func (t *Mux) removeRelayed(c *clientConn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.relayed, c)
}

// destination is where the client of another POP is connected.
type destination struct {
	id          string // of the backend
	endpoint    mesh.Endpoint
	conn        dialer.KernelConn // nil while the client waits at a gate
	timeout     time.Duration     // of the connect
	stopWaiting func()
}

// EndAt resets the connections of other POPs' clients for which matches returns true. matches must be quick.
func (t *Mux) EndAt(matches func(backend string, e mesh.Endpoint) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for c, to := range t.relayed {
		switch {
		case !matches(to.id, to.endpoint):
		case to.conn == nil:
			to.stopWaiting()
		default:
			resetOnError(c, to.conn, net.ErrClosed)
		}
	}
}

// Connecting reports whether clients of other POPs are still connecting to their backends. EndAt misses those.
func (t *Mux) Connecting() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.active.Load()-t.guests.Load() > int64(len(t.relayed))
}

// Backends returns the backends to which other POPs' clients are connected.
func (t *Mux) Backends() map[string]bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	ids := map[string]bool{}
	for _, to := range t.relayed {
		ids[to.id] = true
	}
	return ids
}

// readRequest returns the ID that a client asks for. It answers by itself if another process has taken over.
func (t *Mux) readRequest(c *clientConn) (id string, err error) {
	_ = c.SetReadDeadline(time.Now().Add(requestTimeout))
	if id, err = readText(c); err != nil {
		return "", err
	}
	_ = c.SetReadDeadline(time.Time{})
	if !t.isServing(c.link) {
		_, _ = c.Write(appendText([]byte{answerTakenOver}, ""))
		return "", errTakenOver
	}
	return id, nil
}

// connectBackend connects to the backend of a client, and sends the answer. If it cannot connect, the answer has the reason.
func (t *Mux) connectBackend(c *clientConn, id string) (destination, error) {
	to, isAnswered, err := t.dialBackend(c, id)
	if isAnswered {
		return to, err
	}
	if err == dialer.ErrFull {
		_, _ = c.Write([]byte{answerFull})
		return destination{}, err
	}
	if err != nil {
		_, _ = c.Write(appendText([]byte{answerFailed}, err.Error()))
		return destination{}, err
	}
	if _, err := c.Write([]byte{answerConnected}); err != nil {
		_ = to.conn.Close()
		return destination{}, err
	}
	return to, nil
}

// dialBackend looks the backend up before a wait at its gate, so that a drain still serves the waiters.
func (t *Mux) dialBackend(c *clientConn, id string) (to destination, isAnswered bool, err error) {
	if to, err = t.admit(c, id); err != nil {
		return to, false, err
	}
	if isAnswered, err = t.awaitTurn(c, to); err != nil {
		return to, isAnswered, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), to.timeout)
	defer cancel()
	to.conn, err = t.cfg.Dialer.DialForLink(ctx, to.endpoint)
	if c.gated != nil {
		c.gated.turn.Dialed(err)
	}
	return to, isAnswered, err
}

// isServing reports whether new streams of a link are connected to backends.
func (t *Mux) isServing(l *link) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	l.mu.Lock()
	defer l.mu.Unlock()
	return !t.retired && !l.closing
}

// relay copies data in both directions until both sides have ended. If one side resets its
// connection, relay resets the other one. It closes both connections.
func relay(c *clientConn, backend dialer.KernelConn) {
	c.afterBreak(func() { // both copies may wait for the backend and not notice
		if !c.resetOnClose.Load() {
			_ = backend.SetDeadline(time.Now().Add(lastDataTimeout))
		}
	})
	var copies sync.WaitGroup
	copies.Go(func() { resetOnError(c, backend, copyToBackend(c, backend)) })
	resetOnError(c, backend, copyToPeer(backend, c))
	copies.Wait()
	_ = backend.Close()
	_ = c.Close()
}

// resetOnError does nothing if err is nil. Otherwise it stops copying in both directions, and makes
// Close reset both connections.
func resetOnError(c *clientConn, backend dialer.KernelConn, err error) {
	if err == nil {
		return
	}
	_ = c.SetLinger(0) // before the deadlines, so that relay does not replace them
	_ = c.SetDeadline(pastDeadline)
	_ = backend.SetLinger(0)
	_ = backend.SetDeadline(pastDeadline)
}

// copyToBackend copies data from the client to the backend. When the client has closed its writing
// side, it closes the writing side to the backend and returns nil.
//
// It also returns nil if a write to the backend fails. copyToPeer then first sends the client all
// that the backend has sent, and after that the reset.
func copyToBackend(c *clientConn, backend dialer.KernelConn) error {
	w := backendWriter{KernelConn: backend}
	if _, err := c.WriteTo(&w); err != nil && !w.failed {
		return err
	}
	if !w.failed {
		c.clientEnded.Store(true)
		_ = backend.CloseWrite() // an error means that the connection has ended, which copyToPeer notices
	}
	return nil
}

// backendWriter records whether the backend has made the last write fail. A deadline is not its fault: the
// backend must then get a reset, or it would take the data for complete.
type backendWriter struct {
	dialer.KernelConn
	failed bool
}

func (w *backendWriter) Write(b []byte) (int, error) {
	n, err := w.KernelConn.Write(b)
	w.failed = err != nil && !errors.Is(err, os.ErrDeadlineExceeded)
	return n, err
}

// isBackendReset reports whether the backend has reset its connection although a read returned the
// end of the data. The kernel reports a reset only once, and that may have been to a write; see eof
// in package proxy.
func isBackendReset(fd int, c *clientConn) bool {
	fds := [1]unix.PollFd{{Fd: int32(fd)}}
	_, err := unix.Poll(fds[:], 0)
	return err == nil && fds[0].Revents&(unix.POLLHUP|unix.POLLERR) == unix.POLLHUP && !c.clientEnded.Load()
}

// copyToPeer copies data from the backend to the client. When the backend has closed its writing
// side, it closes the writing side to the client and returns nil. If the backend has reset its
// connection, it tells the peer so and returns an error. It holds no buffer while it waits.
func copyToPeer(backend dialer.KernelConn, c *clientConn) error {
	raw, err := backend.SyscallConn()
	if err != nil {
		return err
	}
	for {
		room, err := c.awaitRoom()
		if err != nil {
			return err
		}
		var n int
		var readErr, writeErr error
		err = raw.Read(func(fd uintptr) bool {
			buf := pool.Get(max(room, chunkHeader+1))
			defer pool.Put(buf)
			if n, readErr = syscall.Read(int(fd), buf[chunkHeader:]); readErr == syscall.EAGAIN {
				return false // Read waits for data and then calls this function again
			}
			if n == 0 && readErr == nil && dialer.HangupIsReset(backend) && isBackendReset(int(fd), c) {
				readErr = syscall.ECONNRESET
			}
			if n > 0 {
				writeErr = c.writeChunk(buf[:chunkHeader+n])
			}
			return true
		})
		switch {
		case err != nil:
			return err
		case readErr == syscall.EINTR:
		case readErr != nil:
			return errors.Join(readErr, c.writeChunk(make([]byte, chunkHeader)), c.CloseWrite())
		case writeErr != nil:
			return writeErr
		case n == 0:
			return c.CloseWrite()
		}
	}
}
