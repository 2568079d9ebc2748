package proxy

import (
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"github.com/edgeproxy/edgeproxy/proxy/internal/reactor"
	"golang.org/x/sys/unix"
)

// The stages of a worker, in order.
const (
	serving         int32 = iota
	drainingBacklog       // accepts what is left in the queues, no new connections
	finishing             // waits until open connections end
	aborting              // closes open connections
)

const (
	tick         = 4 * time.Millisecond // resolution of the timers
	maxTurnBytes = 1 << 20              // bytes that a connection may move before other connections get a turn: about 100 µs

	// The events that epoll reports for every socket, on every change.
	socketEvents = unix.EPOLLIN | unix.EPOLLPRI | unix.EPOLLRDHUP | unix.EPOLLET
)

// worker serves its share of a group's connections in one goroutine. Its fields are not
// locked or shared, except where noted.
type worker struct {
	server      *Server
	group       *group
	counters    *counters
	epfd        int
	parkFD      int      // an epoll descriptor with epfd in it, which reports events only while the worker is parked
	parker      *os.File // parkFD in the runtime's poller, which parks the goroutine
	raw         syscall.RawConn
	parkable    bool // parkFD reports events
	wakeup      wakeup
	listeners   listeners
	stage       int32
	targetStage atomic.Int32 // set by other goroutines
	settings    *Settings    // as of the last configure

	conns      reactor.Slab[conn]
	wheel      reactor.Wheel
	sockets    sockets
	runQueue   []key        // connections that used up their turn and have more to do
	spliced    bool         // a bulk transfer has moved since the last wait
	rightWaits int          // connections that wait for a right
	inspectBuf []Connection // buffer of inspect

	start       time.Time // time of tick 0
	now         time.Time // when the last events arrived
	wakeTick    uint64    // tick at which the poller wakes the worker; Never if it does not
	events      [128]unix.EpollEvent
	numEvents   int  // how many of events are valid
	interrupted bool // a signal ended the last wait; the runtime sends one each 10 ms
	polling     reactor.Polling
	pollFunc    func(uintptr) bool
	addr        unix.RawSockaddrAny

	pin        cpuPin
	pinDecided time.Time // when updatePin last decided; zero after the worker was parked

	mu      sync.Mutex // guards the fields below
	inbox   []message  // messages from other goroutines
	stopped bool       // the inbox accepts no more
}

// key identifies a connection. A later connection with the same id has another generation.
type key struct{ id, generation uint32 }

// Timer ids: one for the listeners, then one for each connection.
const (
	listenerTimer  = 0
	firstConnTimer = 1
)

// Event data of the other descriptors. That of connections is not negative.
const (
	wakeupData   = -1
	listenerData = -2 // and below: one for each listener
)

func newWorker(g *group) (*worker, error) {
	epfd, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil, err
	}
	parkFD, err := newParkFD(epfd)
	if err != nil {
		unix.Close(epfd)
		return nil, err
	}
	w := &worker{server: g.server, group: g, epfd: epfd, parkFD: parkFD, parker: os.NewFile(uintptr(parkFD), "epoll"), parkable: true, wakeTick: reactor.Never, start: time.Now()}
	w.now, w.settings = w.start, g.server.settings.Load()
	w.sockets.worker, w.listeners.worker = w, w
	w.listeners.pause.log = g.server.log
	w.wheel.Start(0)
	w.pollFunc = func(uintptr) bool { return w.pollEvents(0) }
	if w.raw, err = w.parker.SyscallConn(); err == nil {
		w.wakeup.fd, err = unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK)
	}
	if err != nil {
		w.parker.Close()
		unix.Close(epfd)
		return nil, err
	}
	w.counters = g.server.Metrics.addWorker()
	w.control(unix.EPOLL_CTL_ADD, int32(w.wakeup.fd), unix.EPOLLIN, unix.EpollEvent{Fd: wakeupData})
	return w, nil
}

// newParkFD returns an epoll descriptor that reports whether epfd has events.
func newParkFD(epfd int) (int, error) {
	fd, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return -1, err
	}
	err = unix.SetNonblock(fd, true) // so that os.NewFile adds it to the poller
	if err == nil {
		err = unix.EpollCtl(fd, unix.EPOLL_CTL_ADD, epfd, &unix.EpollEvent{Events: unix.EPOLLIN})
	}
	if err != nil {
		unix.Close(fd)
		return -1, err
	}
	return fd, nil
}

// close is called once, when no other goroutine uses the worker.
func (w *worker) close() {
	w.listeners.close()
	w.server.Metrics.removeWorker(w.counters)
	w.wakeup.close()
	w.parker.Close()
	unix.Close(w.epfd)
}

func (w *worker) wake() { w.wakeup.signal() }

// control changes which events epoll reports for a descriptor. It fails if the kernel
// is out of memory; the timeouts then end the connection.
func (w *worker) control(op int, fd int32, events uint32, data unix.EpollEvent) {
	data.Events = events
	_, _, _ = syscall.RawSyscall6(unix.SYS_EPOLL_CTL, uintptr(w.epfd), uintptr(op), uintptr(fd), uintptr(unsafe.Pointer(&data)), 0, 0)
}

// run serves until the group is told to stop and all connections have ended.
func (w *worker) run() {
	defer w.close()
	w.server.awakeWorkers.Add(1)
	defer w.server.awakeWorkers.Add(-1)
	defer w.pin.release()
	for !w.tryStop() {
		w.waitForEvents()
		w.now = time.Now()
		w.configure() // connections that arrive after a change of settings use the new ones
		for i := range w.events[:w.numEvents] {
			w.handleEvent(&w.events[i])
		}
		w.runQueued()
		w.wheel.Advance(w.tickAt(w.now), w.onTimer)
		w.updatePin()
		if targetStage := w.targetStage.Load(); targetStage > w.stage {
			w.startStage(targetStage)
		}
	}
}

// configure applies changed settings, with their timeouts for open connections too.
func (w *worker) configure() {
	if settings := w.server.settings.Load(); settings != w.settings {
		w.settings = settings
		w.conns.Each(func(_ uint32, c *conn) { w.setSweepTimer(c) })
	}
}

// tickAt returns the last tick that is not after at.
func (w *worker) tickAt(at time.Time) uint64 { return uint64(max(0, at.Sub(w.start)) / tick) }

// tickAfter returns the first tick that is at least d from now.
func (w *worker) tickAfter(d time.Duration) uint64 { return w.tickAt(w.now.Add(d)) + 1 }

func (w *worker) handleEvent(e *unix.EpollEvent) {
	switch {
	case e.Fd == wakeupData:
		w.wakeup.clear()
		w.configure() // the wakeup may be for new settings
		w.drainInbox()
	case e.Fd <= listenerData:
		w.listeners.accept(int(listenerData-e.Fd), w.numEvents)
	default:
		if c := w.conns.Find(uint32(e.Fd)>>1, uint32(e.Pad)); c != nil {
			w.handleReady(c, reactor.Side(e.Fd&1), e.Events)
		}
	}
}

// runQueued continues the connections that used up their turn.
func (w *worker) runQueued() {
	for n := len(w.runQueue); n > 0; n-- { // those queued meanwhile wait for the next round
		k := w.runQueue[0]
		w.runQueue = append(w.runQueue[:0], w.runQueue[1:]...)
		if c := w.conns.Find(k.id, k.generation); c != nil {
			c.queued = false
			w.relay(c)
		}
	}
}

// onTimer is called for each timer that is due.
func (w *worker) onTimer(id uint32) {
	if id == listenerTimer {
		w.listeners.onTimer()
		return
	}
	w.expire(w.conns.At(id - firstConnTimer))
}

// startStage enters the next stage.
func (w *worker) startStage(stage int32) {
	w.stage = stage
	if stage == drainingBacklog {
		w.listeners.stopAccepting()
		return
	}
	w.listeners.close()
	if stage == aborting {
		w.conns.Each(func(_ uint32, c *conn) { w.end(c, endDrained, true) })
	}
}
