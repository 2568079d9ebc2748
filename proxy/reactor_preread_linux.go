package proxy

import (
	"bytes"
	"io"
	"net"
	"os"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/memtune"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/internal/reactor"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"golang.org/x/sys/unix"
)

// readPreread reads what the client must send before a backend is chosen.
func (w *worker) readPreread(c *conn) {
	for {
		n, out := w.sockets.Read(c.pair.FD(reactor.Client), c.preread.freeSpace())
		if out == reactor.Wait {
			return
		}
		c.preread.length += n
		done, why := false, endOpen
		if n > 0 {
			done, why = c.parsePreread(c.preread, w.group.listener.port.routes.Load(), w.sockets.scratch[:0])
		}
		if reply := c.preread.takeReply(); reply != "" {
			w.sockets.conn = c
			_, _ = w.sockets.Write(c.pair.FD(reactor.Client), []byte(reply)) // if it fails, so does the next read
		}
		if !done && out != reactor.Moved {
			done, why = true, c.logIncompletePreread(c.preread, io.EOF)
		}
		switch {
		case !done:
			w.setDeadline(c, c.started.Add(w.settings.prereadTimeout(c.preread))) // later once the PROXY header is complete
			continue
		case why != endOpen:
			w.end(c, why, why.resets())
		default:
			w.enterService(c)
		}
		return
	}
}

func (w *worker) freePreread(c *conn) {
	if c.preread != nil {
		c.preread.free()
		c.preread = nil
	}
}

// enterService counts the connection at its service and chooses a backend. It resets the connection
// if it is refused. A reset leaves no TIME_WAIT behind if many are refused.
func (w *worker) enterService(c *conn) {
	if why := c.connInfo.enterService(); why != endOpen {
		w.end(c, why, true)
		return
	}
	if c.service.tls != nil || c.service.speaksHTTP() || c.passesPostgres() {
		w.handToGoroutines(c, route.Choice{})
		return
	}
	w.choose(c, w.now)
}

// handToGoroutines has goroutines serve the connection, because the proxy terminates its TLS, speaks
// HTTP or PostgreSQL's request for TLS, or reaches the choice through another POP. Without a choice they
// pick a backend themselves.
func (w *worker) handToGoroutines(c *conn, choice route.Choice) {
	fd := c.pair.FD(reactor.Client)
	w.control(unix.EPOLL_CTL_DEL, fd, 0, unix.EpollEvent{})
	var received []byte
	if c.preread != nil {
		received = bytes.Clone(c.preread.payload())
		w.freePreread(c)
	}
	w.wheel.Stop(c.key.id + firstConnTimer)
	s := &session{connInfo: c.connInfo, listener: &w.group.listener, choice: choice}
	w.conns.Put(c.key.id)
	*c = conn{}
	c.pair.Init(-1)
	// Count it with the server instead: the worker may end before the connection does.
	s.counters.cancel()
	s.counters = &w.server.Metrics.counters
	s.counters.begin()
	settings := w.settings
	w.group.listener.serving.Go(func() {
		memtune.GrowStack()
		file := os.NewFile(uintptr(fd), "client")
		socket, err := net.FileConn(file)
		file.Close()
		if err != nil { // out of descriptors
			if choice.Slot != nil {
				choice.Slot.Release(0)
			}
			s.connInfo.finish(endHandshake, false, 0, 0, time.Now())
			return
		}
		client := socket.(*net.TCPConn)
		_ = client.SetKeepAlivePeriod(keepAliveSeconds * time.Second) // FileConn has set 15 s
		s.client.connection = client
		s.begin(received, settings)
	})
}

// queuePreread queues the PROXY header, if the backend wants one, and the bytes already read
// from the client, so that the backend gets them first.
func (w *worker) queuePreread(c *conn) {
	if c.preread == nil && c.dialedBackend.ProxyOut == mesh.ProxyOff {
		return
	}
	received := w.sockets.scratch[:0]
	if v := c.dialedBackend.ProxyOut; v != mesh.ProxyOff {
		received = append(received, c.backendHeader(v, localOf(c.pair.FD(reactor.Client)))...)
	}
	if c.preread != nil {
		received = append(received, c.preread.payload()...)
	}
	w.freePreread(c)
	c.pair.Preload(&w.sockets, received)
}
