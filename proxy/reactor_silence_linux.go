package proxy

import (
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/internal/overdue"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/silence"
	"golang.org/x/sys/unix"
)

// firstCheck returns the time from a connect to the first call of checkConnect.
func (w *worker) firstCheck(c *conn, choice route.Choice) time.Duration {
	timeout := c.service.connectTimeout(w.settings)
	if !w.server.overdue.Watches(choice.Backend) {
		return timeout
	}
	if state := choice.Slot.Silence(); state.Stage() == silence.Answers {
		return min(timeout, state.Patience())
	}
	return 0
}

// checkConnect is called when a connect has timed out, and again and again while it is overdue or its backend is in doubt.
func (w *worker) checkConnect(c *conn) {
	waited, monitor := w.now.Sub(c.pickedAt), w.server.overdue
	client := c.overdueClient(c.choice(), c.query(), w.settings)
	if waited >= client.Timeout {
		w.tryNext(c, unix.ETIMEDOUT)
		return
	}
	if !c.hasDoubted && waited >= c.slot.Silence().Patience() {
		c.hasDoubted = true
		monitor.Doubt(&client, 0, w.now)
	}
	action, other := monitor.Decide(&client, w.now)
	if action == silence.Hold || action == silence.Proceed {
		w.setDeadline(c, w.now.Add(min(overdue.Pause(waited), client.Timeout-waited)))
		return
	}
	w.closeBackend(c)
	c.leaveSilent(client.Choice, action, time.Now())
	if action == silence.GiveUp || !w.dial(c, other) {
		w.choose(c, time.Now())
	}
}
