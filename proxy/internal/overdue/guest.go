package overdue

import (
	"net"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route/silence"
)

// GuestWait follows a guest's read while it waits for the header of its response, and aborts it if the link to its home
// falls silent. That says nothing about the backend, which the home watches.
type GuestWait struct {
	monitor *Monitor
	client  Client

	// Between Begin and End, the lock of the silence.Waits in Monitor.guests guards these.
	entry      silence.Wait
	line       line
	aborter    Aborter
	seemsLost  bool // the link, at the last review
	wasAborted bool
}

// NewGuestWait returns a wait.
func (m *Monitor) NewGuestWait(c Client) *GuestWait { return &GuestWait{monitor: m, client: c} }

// Begin is called with the connection to the home. End must follow.
func (w *GuestWait) Begin(conn net.Conn, aborter Aborter) {
	w.entry.Waiter, w.line, w.aborter = (*guestWaiter)(w), line{conn: conn}, aborter
	if state := &w.monitor.guests; state.Waits.Add(&w.entry, time.Now(), state.Patience()) {
		tickLater(state)
	}
}

// End reports whether the wait was aborted.
func (w *GuestWait) End(isAnswered bool) (wasAborted bool) {
	w.monitor.guests.Waits.Remove(&w.entry, isAnswered)
	return w.wasAborted
}

// guestWaiter is a GuestWait as a silence.Waiter. It needs only reviews, because it holds no other client back.
type guestWaiter GuestWait

func (*guestWaiter) Announce()                     {}
func (*guestWaiter) Look(time.Duration, time.Time) {}

// Review needs to find the link lost twice in a row. After a stall of this POP, the answer to a ping may still be unread.
func (w *guestWaiter) Review(now time.Time) (isUrgent bool) {
	link, state := w.line.link(), &w.monitor.guests
	if link == nil || w.wasAborted {
		return false
	}
	unanswered, seemedLost := link.Unanswered(), w.seemsLost
	link.Ping()
	w.seemsLost = unanswered >= state.LostAfter(silence.Path{Timeout: w.client.Timeout, IsLink: true})
	w.wasAborted = seemedLost && w.seemsLost && w.hasOtherWay(now) && w.aborter.Abort()
	return !w.wasAborted && unanswered >= state.Patience()
}

// hasOtherWay reports whether a repeat would not need the lost link.
func (w *guestWaiter) hasOtherWay(now time.Time) bool {
	m, c := w.monitor, &w.client
	b := c.Choice.Backend
	return b.Through == "" || m.hasNewLink(b, &w.line) || m.alternativeFor(c, false, now) != silence.NoAlternative
}
