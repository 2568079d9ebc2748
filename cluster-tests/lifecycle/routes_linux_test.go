//go:build slow

package lifecycle

import (
	"context"
	"fmt"
	"net/http"
	"sync"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// setRoutes sends the clients of the web site through a route to another app, and refuses one path. From
// then on, intruders ask each POP for that path, and for the target at its default listener.
func setRoutes(d *deployment) {
	site := serviceNamed("website")
	d.beginChange(onlyWebsite, "routes")
	d.run("route", "set", site.name, "/admin", "--status", "404")
	d.run("route", "set", site.name, "/next", "--to", "website-next")
	d.addOwnMachine(site, "website-next")
	d.run("route", "set", site.name, "/", "--to", "website-next", "--max-body", "1MB", "--rate-limit", "100000/10s")
	d.run("route", "set", site.name, "/login", "--rate-limit", "1/1h", "--ban", "2h", "--status", "404")
	d.waitForRows()
	d.end()

	ctx, stop := context.WithCancel(context.Background())
	var intruders sync.WaitGroup
	d.t.Cleanup(func() { stop(); intruders.Wait() })
	for _, p := range d.pops {
		transport := d.newHTTPClients(p, site)[0].transport
		intruders.Go(func() {
			if refusals := d.intrude(ctx, p, transport, "https://"+websiteName+"/admin"); refusals == 0 {
				d.t.Errorf("%s has never answered the intruder", p.Listen)
			}
		})
		intruders.Go(func() { d.intrude(ctx, p, &http.Transport{DisableKeepAlives: true}, "http://"+p.Listen) })
	}
}

// intrude asks for a URL until ctx ends. No app may answer. It returns how often the POP has.
func (d *deployment) intrude(ctx context.Context, p *pop, transport *http.Transport, url string) (refusals int) {
	defer transport.CloseIdleConnections() // also ends a connect, which outlives its request
	for d.pace.pause(ctx, p.name, serviceNamed("website"), fastPause) {
		if status := statusOf(ctx, transport, url); status == http.StatusNotFound {
			refusals++
		} else if status != 0 {
			d.fail("%s: status %d during %s", url, status, d.timeline.current().title)
			break
		}
	}
	return refusals
}

// banGuesser lets a client exceed the limit of /login. It asks no more until unbanGuesser.
func banGuesser(d *deployment) {
	transport := d.newHTTPClients(d.pops[0], serviceNamed("website"))[0].transport
	harness.Eventually(d.t, harness.WaitTimeout, func() error {
		statusOf(d.t.Context(), transport, "https://"+websiteName+"/login")
		return checkBans(d.pops[0], 1)
	})
}

// unbanGuesser checks that every POP still has the ban after all that has happened, and that one command ends it.
func unbanGuesser(d *deployment) {
	d.waitForAll(func(p *pop) error { return checkBans(p, 1) })
	d.run("client", "unban", "0.0.0.0/0")
	d.waitForAll(func(p *pop) error { return checkBans(p, 0) })
}

func checkBans(p *pop, want int) error {
	list, err := harness.GetJSON[api.LimitedClients](p.POP, "clients/limited")
	if err != nil || list.Total != want || want > 0 && list.Clients[0].State != "banned" {
		return fmt.Errorf("%s lists %+v, %v; want %d bans", p.name, list, err, want)
	}
	return nil
}

// changeRoutesOften changes the routes of the web site 100 times, at all POPs in turn.
func changeRoutesOften(d *deployment) {
	d.beginChange(onlyWebsite, "100 changes of routes")
	for i := range 100 {
		header := fmt.Sprint("X-Release: ", i)
		d.pops[i/34].MustRun(d.t, "route", "set", "website", "/", "--response-header", header, "--request-header", header)
	}
	d.end()
}
