package metrics

import (
	"strconv"

	"github.com/edgeproxy/edgeproxy/proxy"
	"github.com/prometheus/client_golang/prometheus"
)

var (
	descRequests    = desc("http_requests_total", "Requests to an HTTP service, by status class, 1xx to 5xx. A client that disconnected counts as 4xx.", "app", "class")
	descRequestTime = desc("http_request_duration_seconds", "Time from the header of a request to the header of its response.", "app")
	descRetries     = desc("http_retries_total", "Times that a request was tried again after a backend had failed.", "app")
	descLimited     = desc("http_limited_total", "Requests that got status 429 from the rate limit or the ban of a route.", "app")
	descReplays     = desc("http_replays_total", "Requests that were replayed elsewhere because the app answered with the header Fly-Replay.", "app")

	descGzipIn      = desc("http_compression_input_bytes_total", "Bytes of responses that the POP has compressed, before compression.", "app")
	descGzipOut     = desc("http_compression_output_bytes_total", "Bytes of responses that the POP has compressed, after compression.", "app")
	descGzipSkipped = desc("http_compression_skipped_total", "Long responses that were sent uncompressed because all 64 compressors were in use.", "app")

	descBuffered  = desc("http_buffer_bytes", "Size of the files in which the bodies of requests and responses wait.")
	descOverflows = desc("http_buffer_overflows_total", "Times that a body met a limit of those files, so that its backend had to wait for the client.")
)

// requests collects the counts of the services that speak HTTP.
func (c *collector) requests(counter func(*prometheus.Desc, float64, ...string), out chan<- prometheus.Metric) {
	buffers := c.parts.Server.Buffers()
	out <- prometheus.MustNewConstMetric(descBuffered, prometheus.GaugeValue, float64(buffers.Bytes))
	counter(descOverflows, float64(buffers.Overflows))
	for app, st := range c.parts.Server.Requests() {
		for i, count := range st.Classes {
			counter(descRequests, float64(count), app, strconv.Itoa(i+1)+"xx")
		}
		counter(descRetries, float64(st.Retries), app)
		counter(descLimited, float64(st.Limited), app)
		counter(descReplays, float64(st.Replays), app)
		counter(descGzipIn, float64(st.GzipIn), app)
		counter(descGzipOut, float64(st.GzipOut), app)
		counter(descGzipSkipped, float64(st.GzipSkipped), app)
		out <- histogram(descRequestTime, proxy.RequestBounds[:], st.Durations[:], st.DurationSum, app)
	}
}
