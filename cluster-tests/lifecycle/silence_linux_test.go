//go:build slow

package lifecycle

import (
	"errors"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// silenceMachine gives the web site a target with two machines. The first falls silent while it has a read of each POP.
// All reads must get the second one, and the steady clients must notice nothing.
func silenceMachine(d *deployment) {
	silent := d.network.Subnet + ".101"
	d.network.AddHostAddr(d.t, silent)
	var held atomic.Int32
	var reads sync.WaitGroup
	d.beginChange(onlyWebsite, "silent machine")
	d.run("route", "set", "website", "/search", "--to", "search")
	d.run("service", "set", "search", "--affinity-ttl", "0", "--connect-timeout", "2s")
	d.addSearchBackend("search-1", silent, func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/search/all" {
			held.Add(1)
			<-r.Context().Done()
		}
	})
	d.waitForAll(func(p *pop) error { return d.visitSearch(p, "/search") })
	for _, p := range d.pops {
		reads.Go(func() {
			if err := d.visitSearch(p, "/search/all"); err != nil {
				d.t.Errorf("the read at %s: %v", p.name, err)
			}
		})
	}
	defer reads.Wait() // also if the test ends early
	d.waitForAll(func(*pop) error {
		if n := int(held.Load()); n < len(d.pops) {
			return fmt.Errorf("the backend holds %d reads", n)
		}
		return nil
	})
	d.addSearchBackend("search-2", d.network.HostAddr(), func(http.ResponseWriter, *http.Request) {})
	d.end()

	d.begin("backend ejected", nil, "for silence")
	d.pace.hurry(noClients)
	for _, p := range d.pops {
		d.dropAt(p, "cut", "ip saddr "+silent)
	}
	reads.Wait()
	d.waitForAll(func(p *pop) error {
		if p.Metric(d.t, "edgeproxy_http_silence_repeats_total", `app="search"`) == 0 {
			return errors.New("no read was repeated for silence")
		}
		return nil
	})
	d.network.Heal(d.t)
	d.waitForAll(func(p *pop) error { return checkServing(p, "search-1") })
	d.end()
}

func (d *deployment) addSearchBackend(id, ip string, handler http.HandlerFunc) {
	ln, app := harness.ListenAt(d.t, ip), &http.Server{Handler: handler}
	go app.Serve(ln)
	d.t.Cleanup(func() { app.Close() })
	d.run("backend", "add", id, "--app", "search", "--region", "us", "--pop=", "--addr", ln.Addr().String(), "--wait", "30s")
}

func (d *deployment) visitSearch(p *pop, path string) error {
	client := &http.Client{Transport: d.newHTTPClients(p, serviceNamed("website"))[0].transport, Timeout: 2 * harness.WaitTimeout}
	res, err := client.Get("https://" + websiteName + path)
	if err != nil {
		return err
	}
	if res.Body.Close(); res.StatusCode != http.StatusOK {
		return fmt.Errorf("status %s", res.Status)
	}
	return nil
}

func checkServing(p *pop, backend string) error {
	if b, err := p.BackendInfo(backend); err != nil || b.State != "up" {
		return fmt.Errorf("backend %s is %s (%s), %v", backend, b.State, b.Why, err)
	}
	return nil
}
