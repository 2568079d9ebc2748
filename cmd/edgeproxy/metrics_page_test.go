package main

import (
	"fmt"
	"go/ast"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

const (
	metricsPage  = "../../docs/reference/metrics.md"
	metricsBegin = "<!-- metrics, written by go test -run TestMetricsPage ./cmd/edgeproxy -update -->\n"
)

// plainMetrics has the metrics whose help only repeats their name and labels. The page lists them without it.
var plainMetrics = strings.Fields(`
	anycast_announced backend_connect_failures_total backend_last_connect_seconds backends_registered build_info
	certificate_not_after_timestamp_seconds connections_accepted_total connections_ended_total database_reads_total
	dns_forwarded_total dns_panics_total dns_queries_total geo_built_timestamp_seconds geo_reload_ok
	health_checks_total http_cache_bytes http_cache_saved_bytes_total http_compression_input_bytes_total
	http_compression_output_bytes_total http_early_hints_total http_queue_seconds_total http_queued_requests
	http_replays_total http_retries_total log_lines_dropped_total peer_connected peer_queue_records peer_records_total
	records_quarantined registrations_total service_connections wg_bytes_total wg_last_handshake_timestamp_seconds`)

// TestMetricsPage: docs/reference/metrics.md has every metric, as the code describes it, and the alerts that use it.
func TestMetricsPage(t *testing.T) {
	p := startPOP(t)
	if resp, body := p.ask(t, http.MethodPost, "/api/v1/backends", `{"id":"a","app":"web","region":"sa","addr":"192.0.2.1:80"}`); resp.StatusCode != http.StatusCreated {
		t.Fatalf("%s: %s", resp.Status, body)
	}
	_, answer := p.ask(t, http.MethodGet, "/metrics", "")
	alerts := alertsByMetric(t)
	var rows, plain []string
	add := func(name, help string, labels []string) {
		isPlain := slices.Contains(plainMetrics, strings.TrimPrefix(name, "edgeproxy_")) && alerts[name] == nil
		kind := plainKind(name)
		if strings.HasSuffix(name, "_duration_seconds") {
			kind = "histogram"
		}
		if said := regexp.MustCompile(`(?m)^# TYPE ` + name + ` (\w+)$`).FindStringSubmatch(answer); said != nil {
			kind = said[1]
		}
		if len(alerts[name]) > 0 {
			slices.Sort(alerts[name])
			help += " Alert: " + strings.Join(slices.Compact(alerts[name]), ", ") + "."
		}
		if kind != plainKind(name) {
			help = "A " + kind + ". " + help
		}
		if len(labels) > 0 {
			name += "{" + strings.Join(labels, ",") + "}"
		}
		if isPlain {
			plain = append(plain, "* `"+name+"`\n")
		} else {
			rows = append(rows, fmt.Sprintf("| `%s` | %s |", name, help))
		}
	}
	inspect(t, "../../node/internal/status/metrics", func(n ast.Node) {
		if name, args := calls(n); name == "desc" {
			add("edgeproxy_"+args[0], args[1], args[2:])
		} else if name == "descBackend" {
			add("edgeproxy_"+args[0], args[1], args[3:])
		}
	})
	if len(rows) < 70 {
		t.Fatalf("found %d metrics only", len(rows))
	}
	endOfName := strings.NewReplacer("`", " ", "{", " ") // a name comes before the longer ones that begin with it
	slices.SortFunc(rows, func(a, b string) int { return strings.Compare(endOfName.Replace(a), endOfName.Replace(b)) })
	page, err := os.ReadFile(metricsPage)
	if err != nil {
		t.Fatal(err)
	}
	before, _, found := strings.Cut(string(page), metricsBegin)
	if !found {
		t.Fatalf("%s has no line %q", metricsPage, metricsBegin)
	}
	want := before + metricsBegin + "| metric and labels | meaning |\n|---|---|\n" + strings.Join(rows, "\n") + "\n"
	slices.Sort(plain)
	want += "\nThe names of these series say what they measure.\n\n" + strings.Join(plain, "")
	if want == string(page) {
		return
	}
	if !*update {
		t.Fatalf("%s is out of date: go test -run TestMetricsPage ./cmd/edgeproxy -update", metricsPage)
	}
	if err := os.WriteFile(metricsPage, []byte(want), 0o644); err != nil {
		t.Fatal(err)
	}
}

// plainKind returns the type that the page gives a metric with this name, unless its row names another.
func plainKind(name string) string {
	if strings.HasSuffix(name, "_total") {
		return "counter"
	}
	return "gauge"
}

// alertsByMetric returns the alerts in deploy/prometheus that use each metric. Those must exist.
func alertsByMetric(t *testing.T) map[string][]string {
	t.Helper()
	body, err := os.ReadFile("../../deploy/prometheus/alerts.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var file struct {
		Groups []struct {
			Rules []struct{ Alert, Expr string }
		}
	}
	if err := yaml.Unmarshal(body, &file); err != nil {
		t.Fatal(err)
	}
	known, alerts := describedMetrics(t), map[string][]string{}
	for _, group := range file.Groups {
		for _, rule := range group.Rules {
			for _, metric := range regexp.MustCompile(`edgeproxy_\w+`).FindAllString(rule.Expr, -1) {
				if !slices.Contains(known, metric) {
					t.Errorf("%s uses %s, which does not exist", rule.Alert, metric)
				}
				alerts[metric] = append(alerts[metric], "`"+rule.Alert+"`")
			}
		}
	}
	return alerts
}
