package lifecycle

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// lastReleaseWithoutRoutes knows options, so it closes a site that has routes.
const lastReleaseWithoutRoutes = "a55a30d8"

// setRoutes sends the clients of the web site through a route to another app, and refuses two paths, one with a ban. From
// then on, intruders ask each POP for those paths, and for the target at its default listener.
func setRoutes(d *deployment) {
	site := services[len(services)-1]
	d.begin("option changed", nil, "routes")
	d.run("route", "set", site.name, "/admin", "--status", "404")
	d.run("route", "set", site.name, "/next", "--to", "website-next")
	d.addOwnMachine(site, "website-next")
	d.run("route", "set", site.name, "/", "--to", "website-next", "--max-body", "1MB", "--rate-limit", "100000/10s")
	d.run("route", "set", site.name, "/login", "--rate-limit", "1/1h", "--ban", "2h", "--status", "404")
	d.end()

	ctx, stop := context.WithCancel(context.Background())
	var intruders sync.WaitGroup
	d.t.Cleanup(func() { stop(); intruders.Wait() })
	for _, p := range d.pops {
		transport := d.newHTTPClients(p, site)[0].transport
		intruders.Go(func() {
			if refusals := d.intrude(ctx, transport, "https://"+websiteName+"/admin"); refusals == 0 {
				d.t.Errorf("%s has never answered the intruder", p.Listen)
			}
		})
		intruders.Go(func() { d.intrude(ctx, transport, "https://"+websiteName+"/login") })
		intruders.Go(func() { d.intrude(ctx, &http.Transport{DisableKeepAlives: true}, "http://"+p.Listen) })
	}
}

// intrude asks for a URL until ctx ends. No app may answer. It returns how often the POP has.
func (d *deployment) intrude(ctx context.Context, transport *http.Transport, url string) (refusals int) {
	client := &http.Client{Transport: transport, Timeout: clientTimeout}
	pace := time.NewTicker(20 * time.Millisecond)
	defer pace.Stop()
	for ; ctx.Err() == nil; <-pace.C {
		if answer, err := client.Get(url); err == nil {
			if answer.Body.Close(); answer.StatusCode != http.StatusNotFound && (answer.StatusCode != http.StatusTooManyRequests || !strings.HasSuffix(url, "/login")) {
				d.t.Errorf("%s: %s during %s", url, answer.Status, d.timeline.current().title)
				break
			}
			refusals++
		}
	}
	return refusals
}

// unbanIntruders checks that every POP has the ban of the intruders after all that has happened, and that one command ends it.
func unbanIntruders(d *deployment) {
	banEnds := func(p *pop) (time.Time, error) {
		list, err := harness.GetJSON[api.LimitedClients](p.POP, "clients/limited")
		if err != nil || list.Total == 0 || list.Clients[0].State != "banned" {
			return time.Time{}, fmt.Errorf("%s has no ban: %+v, %v", p.name, list, err)
		}
		return list.Clients[0].Until, nil
	}
	d.begin("option changed", nil, "unban")
	d.waitForAll(func(p *pop) error { _, err := banEnds(p); return err })
	lifted := time.Now()
	d.run("client", "unban", "0.0.0.0/0")
	d.waitForAll(func(p *pop) error { // the intruders go on, so they are banned anew
		end, err := banEnds(p)
		if err == nil && end.Before(lifted.Add(2*time.Hour-time.Second)) {
			err = fmt.Errorf("%s still has the old ban", p.name)
		}
		return err
	})
	d.end()
}

// changeRoutesOften changes the routes of the web site 100 times, at all POPs in turn.
func changeRoutesOften(d *deployment) {
	d.begin("option changed", nil, "100 changes of routes")
	for i := range 100 {
		header := fmt.Sprint("X-Release: ", i)
		if err := d.pops[i/34].RunCommand("route", "set", "website", "/", "--response-header", header, "--request-header", header); err != nil {
			d.t.Fatal(err)
		}
	}
	d.end()
}

// rollBackWithRoutes takes one POP back to a release without routes, and forward again.
func rollBackWithRoutes(d *deployment) {
	p := d.pops[1]
	d.begin("rollback with routes", p)
	for _, program := range []string{harness.BuildCommit(d.t, lastReleaseWithoutRoutes), harness.Binary} {
		d.install(p, program)
		p.Upgrade(d.t)
		d.reconnectClients()
		if err := p.AdoptNewProcess(d.t); err != nil {
			d.t.Fatal(err)
		}
		if program == harness.Binary {
			break
		}
		d.watch()
		d.waitForAll(func(other *pop) error {
			if warnings := fmt.Sprint(other.Status(d.t).Warnings); !strings.Contains(warnings, "routes") {
				return fmt.Errorf("no warning of the routes: %s", warnings)
			}
			return nil
		})
	}
	d.waitUntilServed(p)
	d.end()
}
