package regions

import (
	"fmt"
	"net/http"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testaids/needs"
)

// TestUnusableHomeMeansTheDirectWay: the only POP of eu runs 1.0, is drained, and is killed. In each state, the sender
// connects to the backend itself. The guest that the kill hits fails, although a second backend has room.
func TestUnusableHomeMeansTheDirectWay(t *testing.T) {
	needs.Declare(t, needs.Root)
	m := planMesh(t, 1)
	home := m.homes[0]
	installProgram(t, home, harness.BuildCommit(t, "12395739"))
	m.Start(t)
	a := m.addApp(t, "--retry --force")
	for range 2 {
		a.addWorker("--hard 2")
	}
	a.expectDirectWay("beside 1.0")
	a.send(home).expectOK()

	installProgram(t, home, harness.Binary)
	home.Upgrade(t)
	a.awaitGuests()
	a.run("pop drain %s --force", nameOf(home))
	a.expectDirectWay("with a drained home")
	a.run("pop enable %s", nameOf(home))
	a.awaitGuests()

	guest, _ := a.occupyAsGuest()
	signalNewest(t, home, syscall.SIGKILL)
	if r := <-guest.replies; r.status != http.StatusBadGateway || guest.runs.Load() != 1 {
		t.Errorf("the guest of a killed home has run %d times, want once and the status 502: %s", guest.runs.Load(), r)
	}
	guest.release()
	a.expectDirectWay("with a dead home")
}

func (a *app) expectDirectWay(when string) {
	a.t.Helper()
	for range 3 {
		j, at := a.occupyFrom(a.mesh.sender)
		if j.expectOK(); at.from != a.mesh.sender {
			a.t.Fatalf("%s, %s has connected to the backend", when, nameOf(at.from))
		}
	}
}

// TestCutRepeatsNoGuest: a guest is at its backend when the regions are cut off, and further POSTs keep coming.
// All but the first few are served during the cut, because the sender still reaches the backends. None runs twice.
func TestCutRepeatsNoGuest(t *testing.T) {
	needs.Declare(t, needs.Root)
	const sent, period, mayFail = 30, roundTrip, 10 // on an idle machine, those of two round trips fail
	m := startMesh(t, 1)
	a := m.addApp(t, "--retry")
	for range 2 {
		a.addWorker("--hard 8")
	}
	a.awaitGuests()
	guest, _ := a.occupyAsGuest()
	m.setCut(true)
	guest.release()
	var jobs []*job
	for next := time.Tick(period); len(jobs) < sent; <-next {
		j := a.send(m.sender)
		j.release()
		jobs = append(jobs, j)
	}
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if unserved := countUnserved(jobs); unserved > mayFail {
			return fmt.Errorf("%d of %d requests have reached no backend during the cut", unserved, sent)
		}
		return nil
	})

	m.setCut(false)
	harness.WaitForMesh(t, m.POPs...)
	a.awaitGuests() // the home now has all that the cut has held back
	failed := slices.DeleteFunc(append(jobs, guest), func(j *job) bool { return j.finish().isOK() })
	if t.Logf("%d requests have failed", len(failed)); len(failed) > mayFail+1 {
		t.Errorf("want at most %d failures", mayFail+1)
	}
}

func countUnserved(jobs []*job) (n int) {
	for _, j := range jobs {
		if j.runs.Load() == 0 {
			n++
		}
	}
	return n
}
