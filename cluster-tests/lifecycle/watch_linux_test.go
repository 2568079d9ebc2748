package lifecycle

import (
	"fmt"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// watchedAttempts is the number of attempts that each client makes after an event. They take
// longer than the second in which a POP does its periodic work.
const watchedAttempts = 60

// begin starts an event that has rows in the table. It lasts until the next call of begin or end.
// The target is nil if it happens to the whole mesh.
func (d *deployment) begin(event string, target *pop, details ...string) {
	d.t.Helper()
	for _, s := range services {
		for _, atTarget := range []bool{true, false} {
			c := cell{event, s.name, atTarget}
			if _, ok := d.timeline.table[c]; !ok {
				d.t.Fatalf("the table of allowed failures has no cell for %+v", c)
			}
		}
	}
	p := period{began: time.Now(), event: event, title: event}
	if target != nil {
		p.target = target.name
		details = append([]string{target.name}, details...)
	}
	if len(details) > 0 {
		p.title += " (" + strings.Join(details, " ") + ")"
	}
	d.t.Log(p.began.Format(time.TimeOnly), p.title)
	d.timeline.begin(p)
}

// end ends the event, so that no failure is allowed any more, and watches the clients.
func (d *deployment) end() {
	d.t.Helper()
	d.timeline.begin(period{began: time.Now(), title: "after " + d.timeline.current().title})
	d.waitUntilSettled()
	d.watch()
}

// watch waits until each client has made more attempts, and reports the failures so far. A client
// that may be left unserved now makes only one, because each can take seconds.
func (d *deployment) watch() {
	d.t.Helper()
	now := d.timeline.current()
	goals := map[*client]int64{}
	for _, p := range d.pops {
		for _, c := range p.clients.clients {
			goals[c] = c.attempts.Load() + watchedAttempts
			if d.timeline.table.allows(cell{now.event, c.service.name, now.target == c.pop}, unserved) {
				goals[c] -= watchedAttempts - 1
			}
		}
	}
	harness.Eventually(d.t, harness.WaitTimeout, func() error {
		for c, goal := range goals {
			if c.attempts.Load() < goal {
				return fmt.Errorf("%s: a client of %s at %s hardly gets on", now.title, c.service.name, c.pop)
			}
		}
		return nil
	})
	d.report()
}

// report fails the test for each failure that the table does not allow, and logs a count of the others.
func (d *deployment) report() {
	d.t.Helper()
	allowed := map[string]int{}
	for _, f := range d.timeline.judge() {
		if f.allowed {
			allowed[fmt.Sprintf("%s at %s", f.first.symptom, f.first.pop)] += f.count
		} else {
			d.fail("NOT ALLOWED: %v", f)
		}
	}
	if len(allowed) > 0 {
		d.t.Log("  allowed:", allowed)
	}
}

// fail fails the test, and lets it go on. The text is logged again at the end, after the long logs of the POPs.
func (d *deployment) fail(format string, args ...any) {
	d.t.Helper()
	d.t.Errorf(format, args...)
	d.failedMu.Lock()
	defer d.failedMu.Unlock()
	d.failed = append(d.failed, fmt.Sprintf(format, args...))
}

// reconnectClients makes all clients close the connections that they keep open, and open new ones.
func (d *deployment) reconnectClients() {
	for _, p := range d.pops {
		for _, c := range p.clients.clients {
			c.reconnect.Store(true)
		}
	}
}
