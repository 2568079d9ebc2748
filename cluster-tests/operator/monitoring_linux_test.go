package operator

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestMonitoring: the alert rules pass their own tests, and Prometheus accepts them. Every query of the
// Grafana dashboard finds metrics of the POPs.
func TestMonitoring(t *testing.T) {
	needs.Declare(t, needs.Debian("prometheus"))
	rules := exec.Command("promtool", "test", "rules", "alerts-test.yaml")
	rules.Dir = filepath.Join(harness.RepoRoot, "deploy/prometheus")
	if out, err := rules.CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}

	m := harness.NewMesh(t, 2, harness.WithDNS)
	odd := harness.StartBackend(t, "odd", "sa").Row()
	odd.ID = `quote" and \ and ü`
	m.POPs[0].SQL(t, harness.InsertSQL(append(harness.StartBackends(t, "sa", "us"), odd)...))
	site := harness.FreeAddress(t)
	m.POPs[0].MustRun(t, "service", "add", "web", "--http", "--mode", "tcp", "--listen", site) // its answer, 503, counts too
	prometheus := harness.StartPrometheus(t, m.POPs)

	harness.Eventually(t, harness.WaitTimeout, func() error { // Prometheus reads all metrics, also those whose labels need escaping
		samples, err := prometheus.Query(`edgeproxy_backend_last_connect_seconds{backend="quote\" and \\ and ü"}`)
		if err == nil && len(samples) != len(m.POPs) {
			err = fmt.Errorf("%d samples of the backend", len(samples))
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
				samples, err := prometheus.Query(strings.ReplaceAll(target.Expr, "$__rate_interval", "10s"))
				if err == nil && len(samples) == 0 {
					err = fmt.Errorf("%s: no sample for %s", panel.Title, target.Expr)
				}
				return err
			})
		}
	}
}
