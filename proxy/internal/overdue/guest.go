package overdue

import (
	"net"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/silence"
)

// GuestWait follows a guest's read while it waits for the header of its response, and aborts it if the link to its home
// falls silent. That says nothing about the backend, which the home watches.
type GuestWait struct {
	state     *silence.State
	lostAfter time.Duration

	// Between Begin and End, the lock of the state's silence.Waits guards these.
	entry      silence.Wait
	line       line
	aborter    Aborter
	wasAborted bool
}

// NewGuestWait returns a wait. timeout is that of a connect.
func (m *Monitor) NewGuestWait(timeout time.Duration) *GuestWait {
	return &GuestWait{state: &m.guests, lostAfter: m.guests.LostAfter(silence.Path{Timeout: timeout, IsLink: true})}
}

// Begin is called with the connection to the home. End must follow.
func (w *GuestWait) Begin(conn net.Conn, aborter Aborter) {
	w.entry.Waiter, w.line, w.aborter = (*guestWaiter)(w), line{conn: conn}, aborter
	if w.state.Waits.Add(&w.entry, time.Now(), w.state.Patience()) {
		tickLater(w.state)
	}
}

// End reports whether the wait was aborted.
func (w *GuestWait) End(isAnswered bool) (wasAborted bool) {
	w.state.Waits.Remove(&w.entry, isAnswered)
	return w.wasAborted
}

// guestWaiter is a GuestWait as a silence.Waiter. It needs only reviews, because it holds no other client back.
type guestWaiter GuestWait

func (*guestWaiter) Announce()                     {}
func (*guestWaiter) Look(time.Duration, time.Time) {}

func (w *guestWaiter) Review(time.Time) (isUrgent bool) {
	link := w.line.link()
	if link == nil || w.wasAborted {
		return false
	}
	unanswered := link.Unanswered()
	link.Ping()
	w.wasAborted = unanswered >= w.lostAfter && w.aborter.Abort()
	return !w.wasAborted && unanswered >= w.state.Patience()
}
