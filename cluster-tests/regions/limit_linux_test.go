//go:build slow

package regions

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

const (
	limit     = 6
	longJobs  = 3 // more than any excess, so a POP that forgets them fails the test
	crowdSize = 4 // visitors at each POP
)

// event is something that happens to a mesh whose backend is full.
type event struct {
	name   string
	excess int // slots above the limit; see "How exact a limit is" in docs/reference/hard-limits.md
}

// Each event may use one slot too many if several POPs ask at once. The old process of an upgrade may use a further one.
var (
	restart   = event{"a restart", 1}
	crash     = event{"a crash", 1}
	upgrade   = event{"an upgrade", 2}
	optionOff = event{"the change to no option", 1}
	optionOn  = event{"the change to the option", 1}
)

// TestLimitHoldsWhileTheHomeChanges: visitors keep a backend full while a home restarts, is killed, and is upgraded.
func TestLimitHoldsWhileTheHomeChanges(t *testing.T) {
	needs.Declare(t, needs.Root)
	a := startLimitedApp(t)
	a.expectLimitThroughRestarts(a.findHome)
	a.expectLimitWithLongJobs(upgrade, func(home *harness.POP) { home.Upgrade(t) })
}

// TestLimitHoldsWhileTheSenderChanges is the same for the POP that sends the guests.
func TestLimitHoldsWhileTheSenderChanges(t *testing.T) {
	needs.Declare(t, needs.Root)
	a := startLimitedApp(t)
	a.expectLimitThroughRestarts(func() *harness.POP { return a.mesh.sender })
	a.expectLimitWithLongJobs(upgrade, func(*harness.POP) { a.mesh.sender.Upgrade(t) })
}

// TestLimitHoldsWhileTheOptionChanges: the long jobs begin in one way, and the visitors go on in the other.
func TestLimitHoldsWhileTheOptionChanges(t *testing.T) {
	needs.Declare(t, needs.Root)
	a := startLimitedApp(t)
	a.expectLimitWithLongJobs(optionOff, func(*harness.POP) { a.run("service set %s --regional-queues=false", a.name) })
	a.expectDirectWay("without the option")
	a.expectLimitWithLongJobs(optionOn, func(*harness.POP) { a.run("service set %s --regional-queues", a.name) })
	a.awaitGuests()
}

func startLimitedApp(t *testing.T) *app {
	a := startMesh(t, 2).addApp(t, "")
	a.addWorker(fmt.Sprint("--hard ", limit))
	a.awaitGuests()
	return a
}

func (a *app) findHome() *harness.POP {
	j, at := a.occupyAsGuest()
	j.expectOK()
	return at.from
}

// expectLimitThroughRestarts stops a POP and starts it again, and then does the same with a kill. Only the kill may
// fail requests at other POPs.
func (a *app) expectLimitThroughRestarts(choose func() *harness.POP) {
	signals := map[event]syscall.Signal{restart: syscall.SIGTERM, crash: syscall.SIGKILL}
	for _, e := range []event{restart, crash} {
		changing := choose()
		failures := a.expectLimit(e, func() {
			signalNewest(a.t, changing, signals[e])
			changing.Start(a.t)
		})
		if delete(failures, nameOf(changing)); e == restart && len(failures) > 0 {
			a.t.Errorf("during %s of %s, requests have failed: %v", e.name, nameOf(changing), failures)
		}
		harness.WaitForMesh(a.t, a.mesh.POPs...)
		a.awaitGuests()
	}
}

// expectLimitWithLongJobs holds some slots with jobs of the sender during an event. No request may fail.
// play gets the POP that has connected to the backend for the first job.
func (a *app) expectLimitWithLongJobs(e event, play func(*harness.POP)) {
	var jobs []*job
	for range longJobs {
		j, _ := a.occupyFrom(a.mesh.sender)
		jobs = append(jobs, j)
	}
	if failures := a.expectLimit(e, func() { play(jobs[0].awaitArrival().from) }); len(failures) > 0 {
		a.t.Errorf("during %s, requests have failed: %v", e.name, failures)
	}
	for _, j := range jobs {
		j.expectOK()
	}
}

// expectLimit lets visitors at each POP keep the backend full before, during and after an event. It returns the first
// failure at each POP that had one, by name.
func (a *app) expectLimit(e event, play func()) map[string]string {
	var crowds []*crowd
	for _, p := range a.mesh.POPs {
		c := a.startCrowd(p)
		defer c.stop()
		crowds = append(crowds, c)
	}
	awaitResponses(a.t, crowds)
	play()
	awaitResponses(a.t, crowds)

	failures := map[string]string{}
	for _, c := range crowds {
		c.finish()
		if r := c.failure.Load(); r != nil {
			failures[c.pop] = r.String()
		}
	}
	if peak := a.takePeak(); peak < limit || peak > limit+e.excess {
		a.t.Errorf("during %s, the backend had up to %d requests, want %d to %d", e.name, peak, limit, limit+e.excess)
	}
	return failures
}

// crowd is the visitors at one POP. Each sends a request as soon as its last one has ended.
type crowd struct {
	pop      string
	stop     context.CancelFunc // ends the visits after the open requests
	visitors sync.WaitGroup
	served   atomic.Int64
	failure  atomic.Pointer[reply] // the first
}

func (a *app) startCrowd(p *harness.POP) *crowd {
	ctx, stop := context.WithCancel(a.t.Context())
	c := &crowd{pop: nameOf(p), stop: stop}
	for range crowdSize {
		c.visitors.Go(func() {
			for ctx.Err() == nil {
				if r := a.ask(a.t.Context(), p, "POST /work"); r.isOK() {
					c.served.Add(1)
				} else {
					c.failure.CompareAndSwap(nil, &r)
					harness.WaitUntil(ctx, time.Now().Add(workTime)) // a POP that does not run refuses at once
				}
			}
		})
	}
	return c
}

func (c *crowd) finish() {
	c.stop()
	c.visitors.Wait()
}

// awaitResponses waits until each crowd has got a response to a request that it sent after the call.
func awaitResponses(t *testing.T, crowds []*crowd) {
	t.Helper()
	wanted := map[*crowd]int64{}
	for _, c := range crowds {
		wanted[c] = c.served.Load() + crowdSize + 1
	}
	for c, want := range wanted {
		harness.Eventually(t, harness.WaitTimeout, func() error { return errorUnless(c.served.Load() >= want, "too few responses at "+c.pop) })
	}
}
