//go:build slow

package lifecycle

import (
	"fmt"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

const (
	// fastTime is the time for which clients stay fast after a step.
	fastTime = 200 * time.Millisecond
	// watchTime is longer than the second in which a POP does its periodic work.
	watchTime = 1500 * time.Millisecond
)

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
	d.focus = focus{pop: p.target}
	d.pace.hurry(d.focus)
}

// beginChange starts the event "option changed" for some services, or with nil for all.
func (d *deployment) beginChange(services []string, details ...string) {
	d.t.Helper()
	d.begin("option changed", nil, details...)
	d.focus = focus{pop: d.pops[1].name, services: services} // all POPs apply it alike
	d.pace.hurry(d.focus)
}

// heal ends all cuts. The POPs take seconds to notice that.
func (d *deployment) heal() {
	d.pace.hurry(noClients)
	d.network.Heal(d.t)
}

// end ends the event, so that no failure is allowed any more, and watches the clients.
func (d *deployment) end() {
	d.t.Helper()
	d.timeline.begin(period{began: time.Now(), title: "after " + d.timeline.current().title})
	d.pace.hurry(d.focus)
	d.clock.wait(time.Now(), fastTime)
	d.pace.calm(d.focus)
	d.waitUntilSettled()
	d.watch()
}

// watch lets the clients go on for watchTime, and reports the failures so far. It leaves the clients slow.
func (d *deployment) watch() {
	d.t.Helper()
	d.pace.calm(d.focus)
	d.clock.wait(time.Now(), watchTime)
	d.waitForAttempts() // otherwise the next event could excuse a connection that is cut already
	d.report()
}

// waitForAttempts hurries the clients, and waits until each has ended two more attempts, and so has begun one.
// A client that may be left unserved now ends only one, because each can take seconds.
func (d *deployment) waitForAttempts() {
	d.t.Helper()
	now := d.timeline.current()
	goals := map[*client]int64{}
	for _, p := range d.pops {
		for _, c := range p.clients.clients {
			goals[c] = c.attempts.Load() + 2
			if d.timeline.table.allows(cell{now.event, c.service.name, now.target == c.pop}, unserved) {
				goals[c]--
			}
		}
	}
	d.pace.hurry(noClients)
	defer d.pace.slowDown()
	harness.Eventually(d.t, harness.WaitTimeout, func() error {
		for c, goal := range goals {
			if c.attempts.Load() < goal {
				return fmt.Errorf("%s: a client of %s at %s hardly gets on", now.title, c.service.name, c.pop)
			}
		}
		return nil
	})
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

// fail fails the test, and lets it go on. The text is logged again after the last event.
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
	d.pace.hurry(d.focus)
}
