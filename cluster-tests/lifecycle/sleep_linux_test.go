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
	worker := harness.NewSleeper(d.t, "queue-1", d.network.HostAddr())
	d.beginChange(onlyWebsite, "sleeper")
	d.run("route", "set", "website", "/queue", "--to", "queue")
	worker.RunAgent(d.t, d.pops[0].POP, "queue")
	d.waitForAll(func(p *pop) error { return p.CheckState(worker.ID, "asleep") })
	d.end()

	var clients []*http.Client
	for _, p := range d.pops {
		clients = append(clients, &http.Client{Transport: d.newHTTPClients(p, serviceNamed("website"))[0].transport, Timeout: harness.StartupTimeout})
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
