package harness

import (
	"encoding/json"
	"fmt"
	"net/url"
	"os/exec"
	"testing"
)

// Prometheus is a server that scrapes POPs each second, with the project's alert rules.
type Prometheus struct{ addr string }

// StartPrometheus needs the Debian package prometheus.
func StartPrometheus(t *testing.T, pops []*POP) Prometheus {
	const job = "- { job_name: %s, bearer_token: '%s', static_configs: [{ targets: ['%s'], labels: { job: edgeproxy } }] }\n"
	config := fmt.Appendf(nil, "global: { scrape_interval: 1s, evaluation_interval: 1s }\nrule_files: ['%s/deploy/prometheus/alerts.yaml']\nscrape_configs:\n", RepoRoot)
	for _, p := range pops { // each has its own token
		config = fmt.Appendf(config, job, p.Node, p.Token, p.API)
	}
	dir, addr := t.TempDir(), FreeAddress(t)
	Overwrite(t, dir+"/prometheus.yml", config)
	StartServer(t, exec.Command("prometheus", "--config.file="+dir+"/prometheus.yml", "--storage.tsdb.path="+dir+"/data", "--web.listen-address="+addr))
	return Prometheus{addr}
}

// Query returns the value of each sample of a query. It omits NaN.
func (p Prometheus) Query(query string) (values []string, err error) {
	answer, err := HTTPClient.Get("http://" + p.addr + "/api/v1/query?query=" + url.QueryEscape(query))
	if err != nil {
		return nil, err
	}
	defer answer.Body.Close()
	var got struct {
		Error string
		Data  struct {
			Result []struct{ Value [2]any }
		}
	}
	if err := json.NewDecoder(answer.Body).Decode(&got); err != nil || got.Error != "" {
		return nil, fmt.Errorf("%s: %s, %v", query, got.Error, err)
	}
	for _, r := range got.Data.Result {
		if r.Value[1] != "NaN" {
			values = append(values, fmt.Sprint(r.Value[1]))
		}
	}
	return values, nil
}
