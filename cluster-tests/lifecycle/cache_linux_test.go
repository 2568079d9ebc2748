//go:build slow

package lifecycle

import (
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// setCache gives the web site a cache and a public page. Its other pages are not marked, so their clients miss.
func setCache(d *deployment) {
	ln := harness.ListenAt(d.t, d.network.HostAddr())
	app := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Cache-Control", "s-maxage=86400")
		fmt.Fprint(w, d.newsVersion.Load())
	})}
	go app.Serve(ln)
	d.t.Cleanup(func() { app.Close() })
	d.beginChange(onlyWebsite, "cache")
	d.run("service", "set", "website", "--cache", "--early-hints")
	d.run("route", "set", "website", "/news", "--to", "news")
	d.run("backend", "add", "news", "--app", "news", "--region", "us", "--addr", ln.Addr().String(), "--wait", "30s")
	d.end()
	purgeAtEach(d)
}

// checkNews returns an error unless a POP serves the current page, with this Cache-Status.
func (d *deployment) checkNews(p *pop, status string) error {
	client := &http.Client{Transport: d.newHTTPClients(p, serviceNamed("website"))[0].transport, Timeout: clientTimeout}
	answer, err := client.Get("https://" + websiteName + "/news")
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	page, err := io.ReadAll(answer.Body)
	if got := answer.Header.Get("Cache-Status"); err != nil || string(page) != fmt.Sprint(d.newsVersion.Load()) || !strings.Contains(got, status) {
		return fmt.Errorf("%s serves %q (%s, %v), want %d (%s)", p.name, page, got, err, d.newsVersion.Load(), status)
	}
	return nil
}

// purgeAtEach changes the page and purges it, at each POP in turn. When the command returns, no POP has the old one.
func purgeAtEach(d *deployment) {
	for _, purger := range d.pops {
		d.waitForAll(func(p *pop) error { return d.checkNews(p, "hit") })
		d.pace.hurry(focus{pop: purger.name, services: onlyWebsite})
		d.newsVersion.Add(1)
		purger.MustRun(d.t, "cache", "purge", "website", "--prefix", "/news", "--wait", "30s")
		for _, p := range d.pops {
			if err := d.checkNews(p, "miss"); err != nil {
				d.fail("%v", err)
			}
		}
	}
}

// purgeWhileCutOff purges while a POP is cut off. The command names it, and it purges when it is back.
func purgeWhileCutOff(d *deployment) {
	p := d.pops[1]
	d.waitForAll(func(p *pop) error { return d.checkNews(p, "hit") })
	cutOff(d, p)
	d.newsVersion.Add(1)
	if code, _, errs := d.pops[0].Run(d.t, "cache", "purge", "website", "--wait", "3s"); code != 1 || !strings.Contains(errs, p.name) {
		d.fail("the purge exits with %d and says %q, want 1 and the name %s", code, errs, p.name)
	}
	d.watch()
	d.heal()
	d.waitUntilSettled()
	d.waitForAll(func(p *pop) error { return d.checkNews(p, "hit") })
	d.end()
}
