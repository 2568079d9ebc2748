package overdue

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route/silence"
)

// clockSlack is the resolution of the kernel's times.
const clockSlack = 10 * time.Millisecond

// ErrInterrupted means that a connect was ended early, with nothing sent. The client should call Hold again.
var ErrInterrupted = errors.New("the connect was ended early, because the backend's machine does not answer")

// Aborter ends a wait from outside.
type Aborter = interface {
	// Abort must not block. It returns false if the wait is over already.
	Abort() bool
}

// Wait follows a client while it waits for a connect, or for the header of a response. It can be used again after End.
type Wait struct {
	monitor  *Monitor
	client   Client
	mayAbort bool

	// Between Begin and End, the lock of the backend's silence.Waits guards these.
	entry      silence.Wait
	line       line
	aborter    Aborter
	wasAborted bool
}

// NewWait returns a wait. Without mayAbort it only raises doubts.
func (m *Monitor) NewWait(c Client, mayAbort bool) *Wait {
	return &Wait{monitor: m, client: c, mayAbort: mayAbort}
}

// Dial calls dial, and returns its error or ErrInterrupted.
func (w *Wait) Dial(ctx context.Context, dial func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	began := time.Now()
	w.Begin(nil, canceller(cancel))
	overdue := time.AfterFunc(w.state().Patience(), func() { w.monitor.Doubt(&w.client, 0, time.Now()) })
	err := dial(ctx)
	overdue.Stop()
	if wasAborted := w.End(err == nil); err == nil {
		w.state().Measure(time.Since(began)) // with its TLS handshake
	} else if wasAborted {
		return ErrInterrupted
	}
	return err
}

type canceller context.CancelFunc

func (cancel canceller) Abort() bool { cancel(); return true }

// Begin is called before a request is sent on conn, which a dialer.Dialer has made. End must follow.
func (w *Wait) Begin(conn net.Conn, aborter Aborter) {
	w.entry.Waiter, w.line, w.aborter, w.wasAborted = (*waiter)(w), line{conn: conn}, aborter, false
	if state := w.state(); state.Waits.Add(&w.entry, time.Now(), state.Patience()) {
		tickLater(state)
	}
}

// End reports whether the wait was aborted. isAnswered says that the backend has ended it.
func (w *Wait) End(isAnswered bool) (wasAborted bool) {
	w.state().Waits.Remove(&w.entry, isAnswered)
	w.line.keepAsking(false)
	return w.wasAborted
}

func (w *Wait) state() *silence.State { return w.client.Choice.Slot.Silence() }

// tickLater ticks at the moments at which a POP with clients wakes up anyway.
func tickLater(state *silence.State) {
	time.AfterFunc(loops.UntilTick(silence.TickInterval), func() {
		if state.Waits.Tick(time.Now(), state.Patience()) {
			tickLater(state)
		}
	})
}

// waiter is a Wait as a silence.Waiter.
type waiter Wait

func (w *waiter) isDial() bool { return w.line.conn == nil }

// Announce pings a link, because a link acknowledges no data.
func (w *waiter) Announce() {
	if link := w.line.link(); link != nil {
		link.Ping()
	}
}

// Look ignores a dial, which has a timer of its own.
func (w *waiter) Look(waited time.Duration, now time.Time) {
	if !w.isDial() && w.isOverdue() {
		w.monitor.Doubt(&w.client, min(waited, w.line.unanswered()), now)
	}
}

// isOverdue reports whether a packet of the request has had no answer for the patience. A link that was replaced
// says nothing about the backend.
func (w *waiter) isOverdue() bool {
	return w.line.unanswered() >= w.client.Choice.Slot.Silence().Patience()-clockSlack && !w.hasNewLink()
}

func (w *waiter) hasNewLink() bool { return w.monitor.hasNewLink(w.client.Choice.Backend, &w.line) }

// hasNewLink reports whether new connections to a backend take another link than that of l.
func (m *Monitor) hasNewLink(b *mesh.Backend, l *line) bool {
	link := l.link()
	if link == nil {
		return false
	}
	current := m.Host.LinkID(b.Through)
	return current != 0 && current != link.LinkID()
}

// Review makes no system call unless the backend is silent, so that long polls cost nothing.
func (w *waiter) Review(now time.Time) (isUrgent bool) {
	c := &w.client
	isSuspect := c.Choice.Slot.MayBeGone() || w.line.link() != nil && w.isOverdue()
	if isSuspect && !c.Choice.Slot.Silence().IsResting(now) {
		w.monitor.Doubt(c, 0, now)
	}
	switch {
	case !w.mayAbort || w.wasAborted:
		return false
	case w.isDial():
		action := w.monitor.advise(c, now)
		w.abortIf(action == silence.Swap || action == silence.GiveUp)
		return false
	}
	return w.reviewRead(now)
}

// reviewRead aborts a safe request if it should be repeated. It reports whether that may soon be so.
func (w *waiter) reviewRead(now time.Time) bool {
	c, state := &w.client, w.client.Choice.Slot.Silence()
	read := silence.Read{Stage: state.Stage()}
	w.line.keepAsking(read.Stage >= silence.Silent)
	if read.Unanswered = w.line.unansweredSinceAsked(now); read.Unanswered == 0 {
		return false
	}
	read.Other, read.HasNewLink = w.monitor.alternativeFor(c, false, now), w.hasNewLink()
	w.abortIf(read.ShouldRepeat(state.LostAfter(c.path())))
	return !w.wasAborted
}

func (w *waiter) abortIf(isDue bool) { w.wasAborted = isDue && w.aborter.Abort() }
