//go:build slow

package lifecycle

import (
	"crypto/rand"
	"fmt"
	"net/http"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

const keyHeader = "Session"

// assignKeys gives the web site a target whose backends make up affinity keys. No hash leads back to these backends,
// so the POPs must keep the bindings.
func assignKeys(d *deployment) {
	d.beginChange(onlyWebsite, "affinity keys")
	d.run("route", "set", "website", "/tools", "--to", "tools")
	d.run("service", "set", "tools", "--affinity-key", "header:"+keyHeader, "--affinity-ttl", "3600")
	for _, id := range []string{"tools-1", "tools-2"} {
		ln := harness.ListenAt(d.t, d.network.HostAddr())
		app := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if w.Header().Set("Server", id); r.Header.Get(keyHeader) == "" {
				w.Header().Set(keyHeader, rand.Text())
			}
		})}
		go app.Serve(ln)
		d.t.Cleanup(func() { app.Close() })
		d.run("backend", "add", id, "--app", "tools", "--region", "us", "--addr", ln.Addr().String(), "--wait", "30s")
	}
	d.end()
	d.keyBackends = map[string]string{}
	for i := range 12 {
		header := d.visitTools(d.pops[i%len(d.pops)], "")
		d.keyBackends[header.Get(keyHeader)] = header.Get("Server")
	}
}

// checkKeys fails unless each POP sends each key to its backend.
func checkKeys(d *deployment) {
	for _, p := range d.pops {
		for key, want := range d.keyBackends {
			if got := d.visitTools(p, key).Get("Server"); got != want {
				d.fail("%s sends a key of %s to %s", p.name, want, got)
			}
		}
	}
}

// visitTools returns the header of a backend's response. key may be "".
func (d *deployment) visitTools(p *pop, key string) (header http.Header) {
	client := &http.Client{Transport: d.newHTTPClients(p, serviceNamed("website"))[0].transport, Timeout: clientTimeout}
	defer client.CloseIdleConnections()
	request, _ := http.NewRequest(http.MethodGet, "https://"+websiteName+"/tools", nil) // the URL is valid
	if key != "" {
		request.Header.Set(keyHeader, key)
	}
	p.WaitFor(d.t, func() error {
		res, err := client.Do(request)
		if err != nil {
			return err
		}
		defer res.Body.Close()
		if header = res.Header; header.Get("Server") == "" {
			return fmt.Errorf("no backend of tools has responded: %s", res.Status)
		}
		return nil
	})
	return header
}
