package operator

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testaids/needs"
)

// TestMonitoring: the alert rules pass their own tests, and Prometheus accepts them. Every query of the
// Grafana dashboard finds metrics of the POPs.
func TestMonitoring(t *testing.T) {
	needs.Declare(t, needs.Debian("prometheus"))
	files := filepath.Join(harness.RepoRoot, "deploy/prometheus")
	rules := exec.Command("promtool", "test", "rules", "alerts-test.yaml")
	rules.Dir = files
	if out, err := rules.CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}

	m := harness.NewMesh(t, 2, harness.WithDNS)
	odd := harness.StartBackend(t, "odd", "sa").Row()
	odd.ID = `quote" and \ and ü`
	m.POPs[0].SQL(t, harness.InsertSQL(append(harness.StartBackends(t, "sa", "us"), odd)...))
	site := harness.FreeAddress(t)
	m.POPs[0].MustRun(t, "service", "add", "web", "--http", "--mode", "tcp", "--listen", site) // its answer, 503, counts too
	var targets []string
	for _, p := range m.POPs {
		targets = append(targets, "'"+p.API+"'")
	}
	dir, addr := t.TempDir(), harness.FreeAddress(t)
	harness.Overwrite(t, dir+"/prometheus.yml", fmt.Appendf(nil, "global: { scrape_interval: 1s, evaluation_interval: 1s }\nrule_files: ['%s/alerts.yaml']\nscrape_configs: [{ job_name: edgeproxy, static_configs: [{ targets: [%s] }] }]\n",
		files, strings.Join(targets, ", ")))
	harness.StartServer(t, exec.Command("prometheus", "--config.file="+dir+"/prometheus.yml", "--storage.tsdb.path="+dir+"/data", "--web.listen-address="+addr))

	harness.Eventually(t, harness.WaitTimeout, func() error { // Prometheus reads all metrics, also those whose labels need escaping
		n, err := countSamples(addr, `edgeproxy_backend_last_connect_seconds{backend="quote\" and \\ and ü"}`)
		if err == nil && n != len(m.POPs) {
			err = fmt.Errorf("%d samples of the backend", n)
		}
		return err
	})
	body := []byte(harness.RepoFile(t, "deploy/prometheus/grafana.json"))
	var dashboard struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr string }
		}
	}
	if err := json.Unmarshal(body, &dashboard); err != nil || len(dashboard.Panels) == 0 {
		t.Fatalf("%d panels, %v", len(dashboard.Panels), err)
	}
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			harness.Eventually(t, harness.WaitTimeout, func() error {
				if err := m.POPs[0].Write("UPDATE backends SET weight = 1 + weight % 9"); err != nil { // so that metrics change
					return err
				}
				if answer, err := http.Get("http://" + site); err == nil {
					answer.Body.Close()
				}
				for _, p := range m.POPs {
					if v, err := p.DialBackend(""); err == nil {
						v.Close()
					}
					_, _ = p.QueryDNS(harness.Lookup{Name: "pops.internal", Qtype: "A"})
				}
				n, err := countSamples(addr, strings.ReplaceAll(target.Expr, "$__rate_interval", "10s"))
				if err == nil && n == 0 {
					err = fmt.Errorf("%s: no sample for %s", panel.Title, target.Expr)
				}
				return err
			})
		}
	}
}

// countSamples returns the number of samples that Prometheus has for a query. NaN does not count.
func countSamples(addr, query string) (n int, err error) {
	answer, err := harness.HTTPClient.Get("http://" + addr + "/api/v1/query?query=" + url.QueryEscape(query))
	if err != nil {
		return 0, err
	}
	defer answer.Body.Close()
	var got struct {
		Error string
		Data  struct {
			Result []struct{ Value [2]any }
		}
	}
	if err := json.NewDecoder(answer.Body).Decode(&got); err != nil || got.Error != "" {
		return 0, fmt.Errorf("%s: %s, %v", query, got.Error, err)
	}
	for _, r := range got.Data.Result {
		if r.Value[1] != "NaN" {
			n++
		}
	}
	return n, nil
}
