package proxy

import (
	"errors"
	"fmt"
	"net"
	"os"
	"sync"

	"github.com/edgeproxy/edgeproxy/internal/sys"
)

// Files returns copies of the sockets that listen at ln's address, ln's own first, for
// another process to serve (package handover). That process also gets the connections
// in their accept queues. ln must be one that is being served.
func (s *Server) Files(ln *net.TCPListener) ([]*os.File, error) {
	return s.listeners.files(ln)
}

// ErrNotServed is returned by Files if the listener is not served, or not yet.
var ErrNotServed = errors.New("the proxy is not accepting connections at this address")

// Serving returns a channel that is closed once ln is being served. Files may be called after that.
func (s *Server) Serving(ln *net.TCPListener) <-chan struct{} { return s.listeners.startedChan(ln) }

// GiveAway marks listeners that another process serves or will serve. When Serve ends,
// it leaves the connections in their queues to that process and neither accepts nor
// refuses them. If GiveAway is called before Serve, Serve opens no further listeners at
// their addresses: the queues of those would end with this process.
func (s *Server) GiveAway(lns ...*net.TCPListener) { s.listeners.detach(lns) }

// servedListeners are the listeners that are being served. The zero value is ready.
type servedListeners struct {
	mu        sync.Mutex
	copyFuncs map[*net.TCPListener]func() ([]*os.File, error)
	detached  map[*net.TCPListener]bool // served by another process too, or soon
	started   map[*net.TCPListener]chan struct{}
}

func (s *servedListeners) startedChan(ln *net.TCPListener) chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.startedLocked(ln)
}

func (s *servedListeners) startedLocked(ln *net.TCPListener) chan struct{} {
	if s.started == nil {
		s.started = map[*net.TCPListener]chan struct{}{}
	}
	if s.started[ln] == nil {
		s.started[ln] = make(chan struct{})
	}
	return s.started[ln]
}

func (s *servedListeners) detach(lns []*net.TCPListener) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.detached == nil {
		s.detached = map[*net.TCPListener]bool{}
	}
	for _, ln := range lns {
		s.detached[ln] = true
	}
}

func (s *servedListeners) isDetached(ln *net.TCPListener) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.detached[ln]
}

func (s *servedListeners) add(ln *net.TCPListener, files func() ([]*os.File, error)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.copyFuncs == nil {
		s.copyFuncs = map[*net.TCPListener]func() ([]*os.File, error){}
	}
	s.copyFuncs[ln] = files
	close(s.startedLocked(ln))
}

func (s *servedListeners) remove(ln *net.TCPListener) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.copyFuncs, ln)
	delete(s.detached, ln)
	delete(s.started, ln)
}

func (s *servedListeners) files(ln *net.TCPListener) ([]*os.File, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	files := s.copyFuncs[ln]
	if files == nil {
		return nil, fmt.Errorf("%s: %w", ln.Addr(), ErrNotServed)
	}
	return files()
}

// duplicateFiles returns duplicates of the listeners' descriptors.
func duplicateFiles(lns []*net.TCPListener) (files []*os.File, err error) {
	for _, ln := range lns {
		f, ferr := sys.CopyDescriptor(ln)
		if err = errors.Join(err, ferr); ferr == nil {
			files = append(files, f)
		}
	}
	return files, err
}
