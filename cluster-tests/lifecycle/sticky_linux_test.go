//go:build slow

package lifecycle

import (
	"fmt"
	"net/http"
	"net/http/cookiejar"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// stickySession is a browser that must keep its backend.
type stickySession struct {
	cookies http.CookieJar
	backend string
}

// beginSession gives the web site a target whose backends only a cookie tells apart, and visits it.
func beginSession(d *deployment) {
	d.beginChange(onlyWebsite, "sticky session")
	d.run("route", "set", "website", "/cart", "--to", "cart")
	d.run("service", "set", "cart", "--affinity-cookie", "--affinity-ttl", "0")
	for _, id := range []string{"cart-1", "cart-2"} {
		ln := harness.ListenAt(d.t, d.network.HostAddr())
		app := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Server", id) })}
		go app.Serve(ln)
		d.t.Cleanup(func() { app.Close() })
		d.run("backend", "add", id, "--app", "cart", "--region", "us", "--addr", ln.Addr().String(), "--wait", "30s")
	}
	d.end()
	d.session.cookies, _ = cookiejar.New(nil) // it never fails
	d.session.backend = d.visitCart(d.pops[0])
	checkSession(d)
}

// checkSession fails unless each POP sends the browser to its backend.
func checkSession(d *deployment) {
	for _, p := range d.pops {
		for range 5 {
			if got := d.visitCart(p); got != d.session.backend {
				d.fail("%s sends the browser of %s to %s", p.name, d.session.backend, got)
			}
		}
	}
}

func (d *deployment) visitCart(p *pop) (backend string) {
	client := &http.Client{Transport: d.newHTTPClients(p, serviceNamed("website"))[0].transport, Jar: d.session.cookies, Timeout: clientTimeout}
	p.WaitFor(d.t, func() error {
		res, err := client.Get("https://" + websiteName + "/cart")
		if err != nil {
			return err
		}
		defer res.Body.Close()
		if backend = res.Header.Get("Server"); backend == "" {
			return fmt.Errorf("no backend of cart has responded: %s", res.Status)
		}
		return nil
	})
	return backend
}
