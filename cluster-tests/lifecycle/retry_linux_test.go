//go:build slow

package lifecycle

import (
	"fmt"
	"net/http"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// hideBrokenBackend gives the web site a target with the option retry. One of its two backends serves only /.
func hideBrokenBackend(d *deployment) {
	d.beginChange(onlyWebsite, "retry")
	d.run("route", "set", "website", "/prices", "--to", "prices")
	d.run("service", "set", "prices", "--affinity-ttl", "0", "--retry")
	for id, status := range map[string]int{"prices-1": http.StatusBadGateway, "prices-2": http.StatusOK} {
		ln := harness.ListenAt(d.t, d.network.HostAddr())
		app := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/prices/list" {
				w.WriteHeader(status)
			}
		})}
		go app.Serve(ln)
		d.t.Cleanup(func() { app.Close() })
		d.run("backend", "add", id, "--app", "prices", "--region", "us", "--addr", ln.Addr().String(), "--wait", "30s")
	}
	d.end()
	checkHiddenBackend(d)
}

// checkHiddenBackend sends visitors until each POP serves twenty in a row. Without the option, every second one would fail.
func checkHiddenBackend(d *deployment) {
	d.waitForAll(func(p *pop) error {
		client := &http.Client{Transport: d.newHTTPClients(p, serviceNamed("website"))[0].transport, Timeout: clientTimeout}
		for range 20 {
			res, err := client.Get("https://" + websiteName + "/prices/list")
			if err != nil {
				return err
			}
			if res.Body.Close(); res.StatusCode != http.StatusOK {
				d.timeline.addWait("website", time.Now()) // so status may warn about the site
				return fmt.Errorf("status %s", res.Status)
			}
		}
		if p.Metric(d.t, "edgeproxy_http_repeats_total", `app="prices"`, `result="rescued"`) == 0 {
			return fmt.Errorf("%s has rescued no visitor", p.name)
		}
		return nil
	})
}
