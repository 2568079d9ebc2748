//go:build slow

package lifecycle

import (
	"context"
	"net/http"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// upgradeWithSleeper is upgradeEach while a backend falls asleep again and again, and a visitor at the next POP wakes it.
func upgradeWithSleeper(d *deployment) {
	worker := addSleeper(d)
	var clients []*http.Client
	for _, p := range d.pops {
		clients = append(clients, d.newPatientClient(p))
	}
	ctx, stop := context.WithCancel(d.t.Context())
	var visitor sync.WaitGroup
	visitor.Go(func() {
		for visits := 0; harness.WaitUntil(ctx, time.Now().Add(50*time.Millisecond)); {
			if worker.CheckStopped() != nil {
				continue
			}
			if err := visitQueue(clients[visits%len(clients)]); err != nil {
				d.t.Errorf("a request for a sleeping backend during the upgrades: %v", err)
				return
			}
			visits++
		}
	})
	upgradeEach(d)
	stop()
	visitor.Wait()
	harness.Eventually(d.t, harness.WaitTimeout, worker.CheckStopped)
	if worker.Starts() == 0 {
		d.t.Error("the backend has never started")
	}
}

// wakeWithFullDisk lets a visitor of a POP that cannot write start a backend, which must sleep again. That POP has the
// small disk of restartWithFullDisk.
func wakeWithFullDisk(d *deployment) {
	worker, full := addSleeper(d), d.pops[1]
	full.SetDiskFull(d.t, true)
	for range 2 {
		if err := visitQueue(d.newPatientClient(full)); err != nil {
			d.t.Errorf("a request for a sleeping backend at a POP with a full disk: %v", err)
		}
		harness.Eventually(d.t, harness.WaitTimeout, worker.CheckStopped)
	}
	full.SetDiskFull(d.t, false)
	full.WaitFor(d.t, full.CheckReady)
	d.watch()
}

// addSleeper gives the website's path /queue a backend that sleeps.
func addSleeper(d *deployment) *harness.Sleeper {
	worker := harness.NewSleeper(d.t, "queue-1", d.network.HostAddr())
	d.beginChange(onlyWebsite, "sleeper")
	d.run("route", "set", "website", "/queue", "--to", "queue")
	worker.RunAgent(d.t, d.pops[0].POP, "queue")
	d.waitForAll(func(p *pop) error { return p.CheckState(worker.ID, "asleep") })
	d.end()
	return worker
}

// newPatientClient returns a visitor of the website who waits for a start.
func (d *deployment) newPatientClient(p *pop) *http.Client {
	return &http.Client{Transport: d.newHTTPClients(p, serviceNamed("website"))[0].transport, Timeout: harness.StartupTimeout}
}
