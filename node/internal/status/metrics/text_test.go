package metrics

import (
	"strings"
	"testing"
	"time"
)

func TestPageHasPrometheusTextFormat(t *testing.T) {
	files, plain, times := desc("files", "Files.", "name", "app"), desc("a_total", "Plain."), desc("seconds", "Times.", "app")
	p := page{}
	p.gauge(files, 0, "a\"b\\c\nd", "web")
	p.counter(plain, 12345678)
	p.histogram(times, []time.Duration{time.Millisecond, time.Second}, []uint64{1, 0, 2}, 2500*time.Millisecond, "web")
	p.gauge(files, -1.5, "\xff", "")
	const want = `# HELP edgeproxy_a_total Plain.
# TYPE edgeproxy_a_total counter
edgeproxy_a_total 1.2345678e+07
# HELP edgeproxy_files Files.
# TYPE edgeproxy_files gauge
edgeproxy_files{app="web",name="a\"b\\c\nd"} 0
edgeproxy_files{app="",name="` + "\uFFFD" + `"} -1.5
# HELP edgeproxy_seconds Times.
# TYPE edgeproxy_seconds histogram
edgeproxy_seconds_bucket{app="web",le="0.001"} 1
edgeproxy_seconds_bucket{app="web",le="1"} 1
edgeproxy_seconds_bucket{app="web",le="+Inf"} 3
edgeproxy_seconds_sum{app="web"} 2.5
edgeproxy_seconds_count{app="web"} 3
`
	var got strings.Builder
	if err := p.writeTo(&got); err != nil || got.String() != want {
		t.Errorf("%v\n%s", err, &got)
	}
}
