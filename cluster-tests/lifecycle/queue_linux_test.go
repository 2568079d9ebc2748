//go:build slow

package lifecycle

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// queueTime is the default of backend_wait_secs.
const queueTime = 5 * time.Second

// upgradeWithQueue is upgradeEach while a visitor at each POP uses a backend with two slots, so that one always waits.
func upgradeWithQueue(d *deployment) {
	ln := harness.ListenAt(d.t, d.network.HostAddr())
	app := &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) { <-time.After(50 * time.Millisecond) })}
	go app.Serve(ln)
	d.t.Cleanup(func() { app.Close() })
	d.beginChange(onlyWebsite, "queue")
	d.run("route", "set", "website", "/queue", "--to", "queue")
	d.run("backend", "add", "queue-1", "--app", "queue", "--region", "us", "--addr", ln.Addr().String(), "--soft", "2", "--hard", "2", "--wait", "30s")
	d.end()

	var visitors sync.WaitGroup
	defer visitors.Wait()
	ctx, stop := context.WithCancel(d.t.Context())
	defer stop()
	for _, p := range d.pops {
		client := &http.Client{Transport: d.newHTTPClients(p, serviceNamed("website"))[0].transport, Timeout: harness.WaitTimeout}
		p.WaitFor(d.t, func() error { return visitQueue(client) })
		visitors.Go(func() {
			for ctx.Err() == nil {
				began := time.Now()
				err := visitQueue(client)
				waitedInStall := time.Since(began) >= queueTime && d.clock.since(began) < queueTime/2
				if err != nil && !waitedInStall {
					d.t.Errorf("a request that waits at %s during the upgrades: %v", p.name, err)
					return
				}
			}
		})
	}
	upgradeEach(d)
}

func visitQueue(client *http.Client) error {
	res, err := client.Post("https://"+websiteName+"/queue", "", nil) // no cache answers a POST
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		return fmt.Errorf("status %s", res.Status)
	}
	return nil
}
