//go:build slow

package lifecycle

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// outlier is the backend of the app stock that fails while deployment.outlierFails is set.
const outlier = "stock-1"

// ejectOutlier gives the web site a target with two backends, breaks one, and waits until each POP has ejected it.
// The steady clients of the site must notice nothing.
func ejectOutlier(d *deployment) {
	d.beginChange(onlyWebsite, "outlier")
	d.run("route", "set", "website", "/stock", "--to", "stock")
	d.run("service", "set", "stock", "--affinity-ttl", "0")
	for _, id := range []string{outlier, "stock-2"} {
		ln := harness.ListenAt(d.t, d.network.HostAddr())
		app := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if id == outlier && r.Header.Get("Edgeproxy-Check") != "" {
				d.outlierTrials.Store(r.Header.Get("Edgeproxy-Pop"), true)
			}
			if w.Header().Set("Server", id); id == outlier && d.outlierFails.Load() {
				w.WriteHeader(http.StatusInternalServerError)
			}
		})}
		go app.Serve(ln)
		d.t.Cleanup(func() { app.Close() })
		d.run("backend", "add", id, "--app", "stock", "--region", "us", "--addr", ln.Addr().String(), "--wait", "30s")
	}
	d.end()
	d.waitForAll(d.checkTried)

	d.begin("backend ejected", nil)
	d.pace.hurry(noClients)
	d.outlierFails.Store(true)
	d.waitForAll(d.checkAvoided)
	d.waitForWarning(outlier + " is ejected")
	d.end()
}

// readmitOutlier fails unless the ejection has outlasted the upgrade. It then repairs the outlier, and waits until it
// serves again. One failed connect to the witness ends an ejection, so single POPs may need a visitor to renew it.
func readmitOutlier(d *deployment) {
	d.begin("backend ejected", nil, "and repaired")
	d.pace.hurry(noClients)
	harness.Eventually(d.t, harness.WaitTimeout, func() error {
		if !slices.ContainsFunc(d.pops, func(p *pop) bool { return checkEjected(p) == nil }) {
			return errors.New("no POP has kept the ejection")
		}
		return nil
	})
	d.waitForAll(func(p *pop) error {
		return cmp.Or(d.checkAvoided(p), p.CheckQuery(d.t, "SELECT state, healthy FROM mesh_backends WHERE id = '"+outlier+"'", "ejected|0"))
	})
	d.outlierFails.Store(false)
	d.waitForAll(d.checkServedByOutlier)
	for _, p := range d.pops {
		harness.WaitForWarning(d.t, p.POP, false, outlier+" is ejected")
	}
	d.end()
}

// checkAvoided sends a visitor, and returns an error unless that is served and the POP has ejected the outlier.
func (d *deployment) checkAvoided(p *pop) error {
	_, err := d.visitStock(p)
	return cmp.Or(checkEjected(p), err)
}

func checkEjected(p *pop) error {
	if b, err := p.BackendInfo(outlier); err != nil || b.State != "ejected" {
		return fmt.Errorf("backend %s is %s (%s), %v", outlier, b.State, b.Why, err)
	}
	return nil
}

func (d *deployment) checkServedByOutlier(p *pop) error {
	if backend, err := d.visitStock(p); backend != outlier || err != nil {
		return fmt.Errorf("%q has responded, %v; want %s", backend, err, outlier)
	}
	return nil
}

// checkTried sends a visitor, and returns an error until the POP has tried its own request on the outlier.
func (d *deployment) checkTried(p *pop) error {
	err := d.checkServedByOutlier(p)
	if _, hasTried := d.outlierTrials.Load(p.name); !hasTried {
		return cmp.Or(err, errors.New("the backend has got no trial"))
	}
	return nil
}

func (d *deployment) visitStock(p *pop) (backend string, err error) {
	client := &http.Client{Transport: d.newHTTPClients(p, serviceNamed("website"))[0].transport, Timeout: clientTimeout}
	res, err := client.Post("https://"+websiteName+"/stock", "", nil)
	if err != nil {
		return "", err
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		d.timeline.addWait("website", time.Now()) // so status may warn about the site
		return "", fmt.Errorf("status %s", res.Status)
	}
	return res.Header.Get("Server"), nil
}
