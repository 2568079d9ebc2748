package proxy

import (
	"errors"
	"os"
	"syscall"
	"time"
	"unsafe"

	"github.com/edgeproxy/edgeproxy/proxy/internal/reactor"
	"golang.org/x/sys/unix"
)

// waitForEvents returns when there are events, a timer is due or connections are in runQueue.
func (w *worker) waitForEvents() {
	bulk := w.spliced || len(w.runQueue) > 0
	w.spliced = false
	// A pinned worker has no spare CPU for polling. Bulk transfers still gain: they get larger pieces.
	if w.pin.held && !bulk && w.hasOwnP() {
		if !w.block(tick) {
			w.park()
		}
		return
	}
	if w.pollEvents(0) || len(w.runQueue) > 0 {
		return
	}
	began := time.Now()
	for polls := 1; !w.polling.Enough(polls, func() time.Duration { return time.Since(began) }); polls++ {
		yield()
		if w.pollEvents(0) {
			return
		}
	}
	began = time.Now()
	if !w.mayBlock() || !w.block(time.Millisecond) {
		w.park()
	}
	w.polling.Slept(time.Since(began))
}

// mayBlock reports whether the worker can keep its P while it waits for events: events come often,
// and there is a P for every worker that is awake. This saves a wake-up by another thread, which
// takes longer than most waits.
func (w *worker) mayBlock() bool {
	return w.polling.Often() && w.hasOwnP()
}

// hasOwnP reports whether Go's scheduler has a P for every worker that is awake, and one for all else.
func (w *worker) hasOwnP() bool { return int(w.server.awakeWorkers.Load()) <= Workers() }

// block waits for events in the kernel. It returns false if the limit passed without any.
func (w *worker) block(limit time.Duration) bool {
	w.setParkable(false)
	return w.pollEvents(int(limit.Milliseconds())) || w.interrupted
}

// park waits for events or a timer in the runtime's poller, which frees the thread and the P for
// other goroutines.
func (w *worker) park() {
	w.pin.release()
	w.pinDecided = time.Time{}
	if !w.setParkable(true) {
		w.pollEvents(int(tick.Milliseconds()))
		return
	}
	w.server.awakeWorkers.Add(-1)
	defer w.server.awakeWorkers.Add(1)
	next := w.wheel.Next()
	if w.wakeTick > next {
		w.wakeTick = next
		_ = w.parker.SetReadDeadline(w.start.Add(time.Duration(next) * tick)) // cannot fail: newWorker added it to the poller
	}
	if err := w.raw.Read(w.pollFunc); errors.Is(err, os.ErrDeadlineExceeded) {
		w.wakeTick = reactor.Never
		_ = w.parker.SetReadDeadline(time.Time{})
	}
}

// setParkable sets whether events wake the runtime's poller. While the worker waits for events
// itself, that would wake another thread for nothing. It returns false if the kernel is out of
// memory.
func (w *worker) setParkable(on bool) bool {
	if w.parkable == on {
		return true
	}
	op := unix.EPOLL_CTL_DEL
	if on {
		op = unix.EPOLL_CTL_ADD
	}
	if err := unix.EpollCtl(w.parkFD, op, w.epfd, &unix.EpollEvent{Events: unix.EPOLLIN}); err != nil {
		return false
	}
	w.parkable = on
	return true
}

// yield lets other threads that wait for this core run first.
func yield() { _, _, _ = syscall.RawSyscall(unix.SYS_SCHED_YIELD, 0, 0, 0) }

// pollEvents gets events from the kernel, and waits up to ms milliseconds for the first one. It
// returns false if there are none.
func (w *worker) pollEvents(ms int) bool {
	n, _, errno := syscall.RawSyscall6(unix.SYS_EPOLL_PWAIT, uintptr(w.epfd), uintptr(unsafe.Pointer(&w.events[0])), uintptr(len(w.events)), uintptr(ms), 0, 0)
	w.interrupted = errno == unix.EINTR
	if w.numEvents = 0; errno == 0 {
		w.numEvents = int(n)
	}
	return w.numEvents > 0
}
