package files

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/files/fileserver"
	"github.com/edgeproxy/edgeproxy/node/internal/files/php"
	"github.com/edgeproxy/edgeproxy/node/internal/installation"
	"github.com/edgeproxy/edgeproxy/proxy"
	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
)

// port serves the directory of one backend.
type port struct {
	listener *net.TCPListener
	server   *http.Server
	backend  atomic.Pointer[mesh.Backend]
	mayHang  atomic.Bool // the directory is on a network file system

	problem      atomic.Pointer[api.Warning] // of Servers.problemOf
	findsProblem atomic.Bool
}

// setBackend makes the port serve the directory of b. It does not wait for the file system.
func (p *port) setBackend(b *mesh.Backend) {
	b = new(*b) // or each long response would keep its snapshot in memory
	if old := p.backend.Swap(b); old == nil || old.Files != b.Files {
		go func() { p.mayHang.Store(installation.NetworkFileSystem(b.Files) != "") }()
	}
}

// serveLocked makes a backend's port serve its directory, and opens the port if necessary.
func (s *Servers) serveLocked(b *mesh.Backend, inherited map[string][]*net.TCPListener) (err error) {
	key, addr := portKey{b.ID, b.Addr}, b.Addr.String()
	if p := s.open[key]; p != nil {
		p.setBackend(b)
		return nil
	}
	p := &port{}
	if sockets := inherited[addr]; len(sockets) == 1 {
		p.listener = sockets[0]
		delete(inherited, addr)
	} else if p.listener, err = proxy.Listen(context.Background(), addr); errors.Is(err, syscall.EADDRINUSE) {
		return fmt.Errorf("another program listens at %s; stop it, or give the backend another --addr", addr)
	} else if err != nil {
		return err
	}
	p.setBackend(b)
	p.server = s.newServer(p)
	s.open[key] = p
	s.served.Store(key, p)
	guarded := guard(p.listener, s.log, probePeerUser)
	s.connections.Go(func() { _ = p.server.Serve(guarded) }) // returns when the listener is closed
	s.log.Info().Str("backend", b.ID).Str("dir", b.Files).Str("listen", addr).Msg("serving a directory")
	return nil
}

// Directory returns the directory of a backend if its port is open in this process, or else nil. One that may hang
// is left to its port, because no timeout ends a system call.
func (s *Servers) Directory(b *mesh.Backend) http.RoundTripper {
	p, isOpen := s.served.Load(portKey{b.ID, b.Addr})
	if !isOpen || p.(*port).mayHang.Load() {
		return nil
	}
	if served := p.(*port).backend.Load(); served.PHP == b.PHP { // otherwise the caller would apply the wrong rules
		return s.handlerOf(served)
	}
	return nil
}

// handler serves a backend at its port, and within this process.
type handler interface {
	http.Handler
	http.RoundTripper
}

func (s *Servers) handlerOf(b *mesh.Backend) handler {
	if b.RunsPHP() {
		return s.siteOf(b)
	}
	return s.dirOf(b)
}

func (s *Servers) dirOf(b *mesh.Backend) fileserver.Dir {
	return fileserver.Dir{Path: b.Files, SPA: b.SPA, PHP: b.RunsPHP(), Access: s.access.Load(), Memory: s.memory, Log: s.sampledLog}
}

func (s *Servers) newServer(p *port) *http.Server {
	server := &http.Server{
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if s.checkDescriptors() != nil { // the proxy has connected faster than this server has counted
				w.Header().Set("Connection", "close")
				fileserver.Fail(w, http.StatusServiceUnavailable)
				return
			}
			s.descriptors.Add(1)
			defer s.descriptors.Add(-1)
			s.handlerOf(p.backend.Load()).ServeHTTP(w, r)
		}),
		ConnContext: php.WithConn,
		ConnState: func(_ net.Conn, state http.ConnState) {
			switch state {
			case http.StateNew:
				s.connections.Add(1)
				s.descriptors.Add(1)
			case http.StateClosed, http.StateHijacked:
				s.descriptors.Add(-1)
				s.connections.Done()
			}
		},
		MaxHeaderValueCount: httpmsg.MaxHeaderBytes, // as many as the proxy lets through
		ReadHeaderTimeout:   10 * time.Second, IdleTimeout: 2 * time.Minute, Protocols: new(http.Protocols), ErrorLog: log.New(s.sampledLog, "", 0),
	}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true) // for a service with --http=h2c
	return server
}

// close accepts no more connections, and closes each open one after its answer. Shutdown would drop a request that
// arrives on a connection that was just accepted.
func (p *port) close() {
	p.listener.Close()
	p.server.SetKeepAlivesEnabled(false)
}
