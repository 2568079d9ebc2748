package proxy

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"golang.org/x/sys/unix"
)

// hasReactor reports whether this system supports the reactor.
const hasReactor = true

// group is the set of workers that serve one listener. Its stages:
//
//	serving ── ctx ended ── drainingBacklog ── queues empty ── finishing ── all closed ── ended
//	                                                               └─ deadline ── aborting ─┘
type group struct {
	server    *Server
	listener  clientListener // for the clients that goroutines serve
	workers   []*worker
	shareOnly bool               // open no further listeners: all workers share the existing ones
	shared    []*net.TCPListener // the listeners that all workers share; nil if each has its own

	opened    bool           // listen succeeded: the wait groups below count the workers
	running   sync.WaitGroup // workers, and goroutines that wait for rights for them
	accepting sync.WaitGroup // workers that still accept

	// quietSince is nil before drainingBacklog. Then it is the time at which any worker last blocked its listeners or accepted a
	// connection. The workers stop accepting together: the first listener stays open until the last has, and would get clients.
	quietSince atomic.Pointer[time.Time]
}

func (g *group) restartQuietTime() { g.quietSince.Store(new(time.Now())) }

// serveReactor is Serve with epoll workers.
func (s *Server) serveReactor(ctx context.Context, ln *net.TCPListener, port *Port, siblings []*net.TCPListener) error {
	cutoff, cutNow := context.WithCancel(context.WithoutCancel(ctx))
	defer cutNow()
	g := &group{server: s, listener: clientListener{primary: ln, loopback: isLoopback(ln), port: port, cutoff: cutoff}, shareOnly: s.listeners.isDetached(ln)}
	if err := g.listen(ln, siblings); err != nil {
		for _, l := range append(siblings, ln) {
			l.Close() // some may be closed already
		}
		return err
	}
	s.groups.add(g)
	defer s.groups.remove(g)
	s.listeners.add(ln, func() ([]*os.File, error) { return g.files(ln) })
	defer s.listeners.remove(ln)
	for _, w := range g.workers {
		g.running.Go(w.run)
	}
	defer s.startSweeping()() // for the sessions that goroutines serve

	broke := g.waitForEnd(ctx, ln)
	stage := drainingBacklog
	if broke || s.listeners.isDetached(ln) {
		stage = finishing
	}
	g.setStage(stage)
	rested, ended := make(chan struct{}), make(chan struct{})
	go func() { g.accepting.Wait(); close(rested) }()
	go func() {
		g.running.Wait()
		g.listener.serving.Wait()
		close(ended)
	}()
	select {
	case <-rested:
	case <-s.killed:
	}
	ln.Close()
	for _, l := range siblings {
		l.Close() // closed already, unless all workers share them
	}
	port.markUnserved()
	drainCtx, endDrain := context.WithCancel(ctx) // closing only the port does not begin the drain
	defer endDrain()
	if broke {
		endDrain()
	}
	s.drain(drainCtx, ended, func() {
		cutNow()
		g.setStage(aborting)
		s.endSessions(&g.listener)
	})
	<-rested
	if broke {
		return fmt.Errorf("cannot accept connections on %s: %w", ln.Addr(), net.ErrClosed)
	}
	return nil
}

// listen starts a worker for each core with a listener of its own, in addition to those that
// exist. If the address does not allow that, all workers accept from the same listener.
func (g *group) listen(ln *net.TCPListener, siblings []*net.TCPListener) (err error) {
	defer func() {
		if err != nil {
			for _, w := range g.workers {
				w.close()
			}
		}
	}()
	addProcessor()
	n := Workers()
	for range n {
		w, err := newWorker(g)
		if err != nil {
			return fmt.Errorf("cannot start an epoll worker: %w", err)
		}
		g.workers = append(g.workers, w)
	}
	if g.shareOnly {
		if err := g.shareListeners(append([]*net.TCPListener{ln}, siblings...)); err != nil {
			return fmt.Errorf("cannot listen on %s: %w", ln.Addr(), err)
		}
	} else if err := g.spreadListeners(ln, siblings); err != nil {
		return fmt.Errorf("cannot listen on %s: %w", ln.Addr(), err)
	}
	g.accepting.Add(n)
	g.opened = true
	return nil
}

// shareListeners makes all workers accept from all listeners.
func (g *group) shareListeners(lns []*net.TCPListener) error {
	g.shared = lns
	for _, w := range g.workers {
		for _, ln := range lns {
			fd, err := dupFD(ln)
			if err != nil {
				return err
			}
			w.addListener(fd, true)
		}
	}
	return nil
}

// spreadListeners gives each worker listeners of its own.
func (g *group) spreadListeners(ln *net.TCPListener, siblings []*net.TCPListener) error {
	n := len(g.workers)
	fds, err := inheritFDs(siblings)
	if err != nil {
		return err
	}
	if fds, err = listenGroup(ln, fds, n); err != nil {
		g.server.log.Debug().Err(err).Msg("cannot open a listener for each worker thread, so all threads share one listener")
	}
	if len(fds) == 0 {
		return g.shareListeners([]*net.TCPListener{ln})
	}
	for j, fd := range fds { // from now on the worker closes them, even if an error follows
		g.workers[j%n].addListener(fd, false)
	}
	for i, w := range g.workers {
		if i == 0 || len(w.listeners.fds) == 0 { // connections may already wait at the first listener
			fd, err := dupFD(ln)
			if err != nil {
				return err
			}
			w.addListener(fd, false)
			w.listeners.primary = fd
		}
	}
	return nil
}

// files returns copies of ln and of the workers' listeners.
func (g *group) files(ln *net.TCPListener) ([]*os.File, error) {
	if g.shared != nil {
		return duplicateFiles(g.shared)
	}
	files, err := duplicateFiles([]*net.TCPListener{ln})
	for _, w := range g.workers {
		more, werr := w.listeners.copyFiles()
		files, err = append(files, more...), errors.Join(err, werr)
	}
	return files, err
}

// waitForEnd returns when the context ends or the port is closed. It returns true if
// another goroutine has closed the listener.
func (g *group) waitForEnd(ctx context.Context, ln *net.TCPListener) (broke bool) {
	ticker := loops.NewTicker(time.Second)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return false
		case <-g.listener.port.closed:
			return false
		case <-ticker.C:
			if isClosed(ln) {
				return true
			}
		}
	}
}

// setStage tells the workers to go on to a stage.
func (g *group) setStage(stage int32) {
	for _, w := range g.workers {
		w.targetStage.Store(stage)
		w.wake()
	}
}

// groups are the worker groups of a server.
type groups struct {
	mu  sync.Mutex
	all map[*group]bool
}

func (gs *groups) add(g *group) {
	gs.mu.Lock()
	defer gs.mu.Unlock()
	if gs.all == nil {
		gs.all = map[*group]bool{}
	}
	gs.all[g] = true
}

func (gs *groups) remove(g *group) {
	gs.mu.Lock()
	defer gs.mu.Unlock()
	delete(gs.all, g)
}

// wake makes every worker check the settings.
func (gs *groups) wake() {
	gs.mu.Lock()
	defer gs.mu.Unlock()
	for g := range gs.all {
		for _, w := range g.workers {
			w.wake()
		}
	}
}

// waiting reports whether connections wait to be accepted.
func (gs *groups) waiting() bool {
	gs.mu.Lock()
	defer gs.mu.Unlock()
	for g := range gs.all {
		for _, w := range g.workers {
			if w.backlog() > 0 {
				return true
			}
		}
	}
	return false
}

// wakeup wakes a worker that waits in epoll, by an eventfd.
type wakeup struct {
	mu       sync.Mutex
	fd       int // -1 once closed
	signaled atomic.Bool
}

func (w *wakeup) signal() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.fd >= 0 && w.signaled.CompareAndSwap(false, true) {
		_, _ = unix.Write(w.fd, []byte{1, 0, 0, 0, 0, 0, 0, 0}) // the counter cannot overflow
	}
}

// clear resets the signal. Call it before checking for new work, so that none is missed.
func (w *wakeup) clear() {
	var count [8]byte
	_, _ = unix.Read(w.fd, count[:])
	w.signaled.Store(false)
}

func (w *wakeup) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.fd >= 0 {
		unix.Close(w.fd)
		w.fd = -1
	}
}
