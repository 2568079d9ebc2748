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

// setRoutes sends the clients of the web site through a route to another app, and refuses one path. From
// then on, intruders ask each POP for that path, and for the target at its default listener.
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
			if answer.Body.Close(); answer.StatusCode != http.StatusNotFound {
				d.t.Errorf("%s: %s during %s", url, answer.Status, d.timeline.current().title)
				break
			}
			refusals++
		}
	}
	return refusals
}

// banGuesser lets a client exceed the limit of /login. It asks no more until unbanGuesser.
func banGuesser(d *deployment) {
	client := &http.Client{Transport: d.newHTTPClients(d.pops[0], services[len(services)-1])[0].transport, Timeout: clientTimeout}
	harness.Eventually(d.t, harness.WaitTimeout, func() error {
		if answer, err := client.Get("https://" + websiteName + "/login"); err == nil {
			answer.Body.Close()
		}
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
	d.begin("option changed", nil, "100 changes of routes")
	for i := range 100 {
		header := fmt.Sprint("X-Release: ", i)
		if err := d.pops[i/34].RunCommand("route", "set", "website", "/", "--response-header", header, "--request-header", header); err != nil {
			d.t.Fatal(err)
		}
	}
	d.end()
}

// rollBackBeforeRoutes takes one POP back to a release without routes, and forward again.
func rollBackBeforeRoutes(d *deployment) {
	p := d.pops[1]
	d.begin("rollback before routes", p)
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
