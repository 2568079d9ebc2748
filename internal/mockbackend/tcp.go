package mockbackend

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
)

const (
	maxLine     = 1 << 20 // bytes; a longer line ends the connection
	acceptPause = 50 * time.Millisecond
)

// TCP greets each connection with one line and answers every line that it reads:
//
//	Backend: <id> | Region: <region> | Your IP: <ip:port>
//	[<id>] Echo: <line>
//
// A client may close its writing side early: it still gets all answers, and then the end of the
// stream. The last line needs no line break.
type TCP struct{ backend }

// NewTCP returns a backend for lines of text. It starts nothing.
func NewTCP(cfg Config) (*TCP, error) {
	b := new(TCP)
	if err := b.init(cfg); err != nil {
		return nil, err
	}
	return b, nil
}

// Serve answers connections on ln until ctx ends. It then closes ln and all connections, and
// returns nil. It returns an error if the listener fails. If there are too many open files, it
// waits and continues.
func (b *TCP) Serve(ctx context.Context, ln net.Listener) error { return b.serve(ctx, ln, b.serveConn) }

// serve is Serve with another function for the connections. serveConn must return when the
// connection is closed.
func (b *TCP) serve(ctx context.Context, ln net.Listener, serveConn func(net.Conn)) error {
	// With a context of its own, serve can also end the connections if the listener fails.
	ctx, cancel := context.WithCancel(ctx)
	release := closeOnDone(ctx, listener{ln})
	var conns sync.WaitGroup
	err := b.accept(ctx, ln, &conns, serveConn)
	stopped := ctx.Err() != nil
	cancel()
	conns.Wait()
	release()
	if stopped {
		return nil
	}
	return fmt.Errorf("serve mock backend %s on %s: %w", b.cfg.ID, ln.Addr(), err)
}

// listener stops accepting when it is closed, even if another process has a copy of it. Every child
// process has a copy until it runs its program.
type listener struct{ net.Listener }

func (l listener) Close() error {
	if c, ok := l.Listener.(syscall.Conn); ok {
		if raw, err := c.SyscallConn(); err == nil {
			_ = raw.Control(func(fd uintptr) { _ = syscall.Shutdown(int(fd), syscall.SHUT_RDWR) }) // fails where only connections can be shut down
		}
	}
	return l.Listener.Close()
}

func (b *TCP) accept(ctx context.Context, ln net.Listener, conns *sync.WaitGroup, serveConn func(net.Conn)) error {
	for {
		c, err := ln.Accept()
		if isTemporary(err) {
			loops.Sleep(ctx, acceptPause)
			continue
		}
		if err != nil {
			return err
		}
		b.accepted.Add(1)
		b.open.Add(1)
		conns.Go(func() {
			defer b.open.Add(-1)
			release := closeOnDone(ctx, c)
			serveConn(c)
			release()
			_ = c.Close()
		})
	}
}

// isTemporary reports whether Accept may succeed again later.
func isTemporary(err error) bool {
	for _, e := range []error{syscall.ECONNABORTED, syscall.EMFILE, syscall.ENFILE} {
		if errors.Is(err, e) {
			return true
		}
	}
	return false
}

// serveConn greets the client and answers its lines, until the client has closed its writing side
// or the connection breaks. It has then read everything that the client has sent, so closing the
// connection does not reset it, and all answers arrive.
func (b *TCP) serveConn(c net.Conn) {
	if _, err := fmt.Fprintf(c, "Backend: %s | Region: %s | Your IP: %s\n", b.cfg.ID, b.cfg.Region, c.RemoteAddr()); err != nil {
		return
	}
	lines := bufio.NewScanner(c)
	lines.Buffer(make([]byte, 0, 512), maxLine)
	for lines.Scan() {
		b.requests.Add(1)
		if _, err := fmt.Fprintf(c, "[%s] Echo: %s\n", b.cfg.ID, lines.Bytes()); err != nil {
			return
		}
	}
}
