package proxy

import (
	"errors"
	"os"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/internal/reactor"
	"golang.org/x/sys/unix"
)

// listeners are the listening sockets of a worker. They are level-triggered: epoll
// reports connections again until they are accepted.
type listeners struct {
	worker  *worker
	fds     []int
	primary int  // the one of fds that is a copy of the group's first listener, if any
	shared  bool // with the other workers of the group
	paused  bool // not watched until the timer fires
	pause   pauser

	acceptUntil time.Time  // in drainingBacklog: stop accepting then, even if connections still arrive
	mu          sync.Mutex // lets other goroutines call backlog and copyFiles while the worker closes
	closed      bool       // guarded by mu; only the worker writes it
}

// addListener adds a listening socket, which the worker closes.
func (w *worker) addListener(fd int, shared bool) {
	w.listeners.fds = append(w.listeners.fds, fd)
	w.listeners.shared = shared
	w.listeners.watch(true)
}

// watch starts or stops epoll's reports of new connections.
func (l *listeners) watch(on bool) {
	for i, fd := range l.fds {
		op, events := unix.EPOLL_CTL_ADD, uint32(unix.EPOLLIN)
		if l.shared {
			events |= unix.EPOLLEXCLUSIVE // wake one worker for a connection, not all
		}
		if !on {
			op = unix.EPOLL_CTL_DEL
		}
		l.worker.control(op, int32(fd), events, unix.EpollEvent{Fd: int32(listenerData - i)})
	}
}

// accept accepts some connections from listener i. It accepts more if many events came
// together, because each round of events costs the same.
func (l *listeners) accept(i, events int) {
	w := l.worker
	for range 1 + events/4 {
		if l.paused || i >= len(l.fds) {
			return
		}
		if w.server.isFull() {
			w.counters.acceptPauses.Add(1)
			l.pauseFor(errTooManyConns)
			return
		}
		fd, errno := accept(l.fds[i], &w.addr)
		switch errno {
		case 0:
			l.pause.reset()
			if w.group.quietSince.Load() != nil { // not w.stage: another worker may have blocked a shared listener
				w.group.restartQuietTime()
				_ = setMinTTL(int(fd), 0) // see dropSYNs
			}
			w.assign(fd)
		case unix.EAGAIN:
			return
		case unix.EINTR:
		case unix.ECONNABORTED: // the client has gone; no resource is short
			w.counters.acceptErrors.Add(1)
		default:
			// EMFILE, ENFILE, ENOBUFS and others may be gone at the next try. Open
			// connections go on meanwhile.
			w.counters.acceptErrors.Add(1)
			l.pauseFor(errno)
			return
		}
	}
}

// pauseFor pauses accepting after err.
func (l *listeners) pauseFor(err error) {
	l.worker.server.countShortage(err)
	l.paused = true
	l.watch(false)
	l.worker.wheel.Set(listenerTimer, l.worker.tickAfter(l.pause.nextDelay(err)))
}

// onTimer ends a pause. In drainingBacklog it ends accepting if no connection has
// arrived at any worker for backlogGrace.
func (l *listeners) onTimer() {
	if len(l.fds) == 0 {
		return
	}
	if l.paused {
		l.paused = false
		l.watch(true)
	}
	w := l.worker
	if w.stage != drainingBacklog {
		return
	}
	isQuiet := w.now.Sub(*w.group.quietSince.Load()) >= backlogGrace && w.backlog() == 0
	if isQuiet || w.now.After(l.acceptUntil) || w.server.isFull() {
		w.startStage(finishing)
		return
	}
	w.wheel.Set(listenerTimer, w.tickAfter(backlogGrace/20))
}

// stopAccepting makes the kernel drop new connections, but still accepts those whose client
// has been told that it is connected, or will be: closing the listener would reset them.
func (l *listeners) stopAccepting() {
	w := l.worker
	if len(l.fds) == 0 {
		w.startStage(finishing)
		return
	}
	w.group.restartQuietTime()
	for _, fd := range l.fds {
		if err := dropSYNs(fd); err != nil {
			w.server.log.Debug().Err(err).Msg("cannot block new connections before closing the listener, some client connections may be reset")
		}
	}
	l.acceptUntil = w.now.Add(maxBacklogTime)
	w.wheel.Set(listenerTimer, w.tickAfter(backlogGrace/20))
}

// close closes the listeners. It is safe to call twice.
func (l *listeners) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return
	}
	l.closed = true
	if !l.paused {
		l.watch(false) // if another process has the sockets too, its clients would wake this worker
	}
	closeAll(l.fds)
	l.fds = nil
	l.worker.wheel.Stop(listenerTimer)
	if l.worker.group.opened {
		l.worker.group.accepting.Done()
	}
}

// copyFiles returns duplicates of the descriptors, except of the group's first listener.
func (l *listeners) copyFiles() (files []*os.File, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, fd := range l.fds {
		if fd == l.primary {
			continue
		}
		copy, cerr := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0)
		if err = errors.Join(err, os.NewSyscallError("dup", cerr)); cerr == nil {
			files = append(files, os.NewFile(uintptr(copy), "listener"))
		}
	}
	return files, err
}

// backlog returns how many connections wait to be accepted. It is safe for concurrent use.
func (w *worker) backlog() (n int) {
	l := &w.listeners
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, fd := range l.fds {
		if info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			n += int(info.Unacked)
		}
	}
	return n
}

// readiness translates epoll events.
func readiness(events uint32) (r reactor.Readiness) {
	if events&(unix.EPOLLIN|unix.EPOLLRDHUP|unix.EPOLLHUP|unix.EPOLLERR) != 0 {
		r |= reactor.Readable
	}
	if events&(unix.EPOLLOUT|unix.EPOLLHUP|unix.EPOLLERR) != 0 {
		r |= reactor.Writable
	}
	if events&(unix.EPOLLRDHUP|unix.EPOLLHUP|unix.EPOLLERR) != 0 {
		r |= reactor.Finished
	}
	if events&unix.EPOLLERR != 0 {
		r |= reactor.Failed
	}
	if events&unix.EPOLLPRI != 0 {
		r |= reactor.Urgent
	}
	return r
}
