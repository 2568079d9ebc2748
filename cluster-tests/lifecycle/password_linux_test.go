//go:build slow

package lifecycle

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"golang.org/x/crypto/bcrypt"
)

const stagingName = "staging.example.com"

// staging is a site with pages behind a password. It has no column in the table: no event may open them.
var staging = service{name: "staging", port: "443", serverName: stagingName, http: true}

func (d *deployment) addStagingSite() {
	d.run("service", "add", staging.name, "--website", "--listen", ":443", "--sni", stagingName)
	d.closePage("/plans")
	ln := harness.ListenAt(d.t, d.network.HostAddr())
	serveWebApp(d.t, ln, staging.name)
	d.run("backend", "add", staging.name, "--app", staging.name, "--region", "us", "--addr", ln.Addr().String())
	d.waitForAll(func(p *pop) error { return d.checkStaging(p, "team:secret@"+stagingName+"/plans", http.StatusOK) })
}

// closePage gives a path a password. The strangers ask for it as soon as the POPs in service have it, but for those that are down.
func (d *deployment) closePage(path string, down ...*pop) {
	hash, err := bcrypt.GenerateFromPassword([]byte("secret"), bcrypt.MinCost)
	if err != nil {
		d.t.Fatal(err)
	}
	d.run("route", "set", staging.name, path, "--user", "team:"+string(hash))
	d.waitForAll(func(p *pop) error {
		if slices.Contains(down, p) {
			return nil
		}
		return d.checkStaging(p, stagingName+path, http.StatusUnauthorized)
	})
	d.closedPage.Store(&path)
}

func (d *deployment) checkStaging(p *pop, page string, want int) error {
	if got := statusOf(d.t.Context(), d.newHTTPClients(p, staging)[0].transport, "https://"+page); got != want {
		return fmt.Errorf("%s: status %d, want %d", page, got, want)
	}
	return nil
}

// statusOf returns the status of the answer to a GET, or 0 if there is none.
func statusOf(ctx context.Context, transport *http.Transport, url string) int {
	req, _ := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	answer, err := (&http.Client{Transport: transport, Timeout: clientTimeout}).Do(req)
	if err != nil {
		return 0
	}
	answer.Body.Close()
	return answer.StatusCode
}

// startStrangers lets visitors without the password ask each machine for the closed page, also before its POP
// has joined: at the site, and at the default listener.
func (d *deployment) startStrangers() {
	ctx, stop := context.WithCancel(context.Background())
	var strangers sync.WaitGroup
	var refusals atomic.Int64
	ask := func(p *pop, transport *http.Transport, site string) {
		defer transport.CloseIdleConnections() // also ends a connect, which outlives its request
		for d.pace.pause(ctx, p.name, staging, fastPause) {
			switch url := site + *d.closedPage.Load(); statusOf(ctx, transport, url) {
			case http.StatusUnauthorized:
				refusals.Add(1)
			case http.StatusOK:
				d.fail("NOT ALLOWED: %s serves %s without the password during %s", p.name, url, d.timeline.current().title)
				return
			}
		}
	}
	for _, p := range slices.Concat(d.pops, d.spare) {
		transport, listener := d.newHTTPClients(p, staging)[0].transport, p.Setting("EDGEPROXY_LISTEN_ADDR")
		strangers.Go(func() { ask(p, transport, "https://"+stagingName) })
		strangers.Go(func() { ask(p, &http.Transport{DisableKeepAlives: true}, "http://"+listener) })
		for _, s := range d.strangersAt(p) {
			strangers.Go(func() { d.keepAsking(ctx, p, s) })
		}
	}
	d.stopStrangers = func() {
		stop()
		strangers.Wait()
		if refusals.Load() == 0 {
			d.fail("no POP has asked a stranger for the password")
		}
	}
}

// closeWhileDown gives another page a password while a POP is stopped.
func closeWhileDown(d *deployment) {
	p := d.pops[1]
	d.begin("restart", p, "with a new password")
	d.stop(p)
	d.closePage("/drafts", p)
	d.start(p)
	d.end()
}
