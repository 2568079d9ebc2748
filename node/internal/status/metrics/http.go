package metrics

import (
	"strconv"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy"
)

var (
	descRequests    = desc("http_requests_total", "Requests to an HTTP service, by status class, 1xx to 5xx. A client that disconnected counts as 4xx.", "app", "class")
	descRequestTime = desc("http_request_duration_seconds", "Time from the header of a request to the header of its response.", "app")
	descRetries     = desc("http_retries_total", "Times that a request was tried again after a backend had failed.", "app")
	descLimited     = desc("http_limited_total", "Requests that got status 429 from the rate limit or the ban of a route.", "app")
	descReplays     = desc("http_replays_total", "Requests that were replayed elsewhere because the app responded with the header Fly-Replay.", "app")

	descRepeats        = desc("http_repeats_total", "Requests that --retry has repeated at another backend: rescued if the client got that response, otherwise in_vain.", "app", "result")
	descSilenceRepeats = desc("http_silence_repeats_total", "Reads that were repeated because the machine of their backend, or the link to it, had stopped answering.", "app")
	descMoved          = desc("http_moved_total", "Requests that --retry has kept from a backend that fails.", "app")

	descQueued    = desc("http_queued_requests", "Requests that wait for a slot at a backend.", "app")
	descAtGate    = desc("http_gate_waiting_requests", "Requests of all POPs that wait at this POP for a worker of an overloaded app.", "app")
	descCancelled = desc("http_cancelled_requests", "Requests whose clients have left, and that hold a slot until their backend has finished.", "app")
	descQueueTime = desc("http_queue_seconds_total", "Time that requests have waited for a slot at a backend.", "app")

	descGuests         = desc("http_guests_total", "Times that --regional-queues has sent a request to a POP of another region, to take its slot there.", "app")
	descGuestsReturned = desc("http_guests_returned_total", "Times that this POP sent a request to a POP of another region and got no slot: that region was full, its POP failed, or the client left.", "app")
	descHosted         = desc("http_guests_hosted_total", "Requests of other POPs that got a slot at this POP by --regional-queues.", "app")

	descGzipIn  = desc("http_compression_input_bytes_total", "Bytes of responses that the POP has compressed, before compression.", "app")
	descGzipOut = desc("http_compression_output_bytes_total", "Bytes of responses that the POP has compressed, after compression.", "app")

	descCache      = desc("http_cache_requests_total", "Requests for which the cache was searched: hit, miss, or stale for an expired response in place of a failure.", "app", "result")
	descCacheSaved = desc("http_cache_saved_bytes_total", "Bytes of responses that came from the cache instead of a backend, before compression.", "app")
	descCacheSize  = desc("http_cache_bytes", "Memory that the cache uses, of cache_mb.")
	descHints      = desc("http_early_hints_total", "Responses 103 Early Hints that the POP has made.", "app")

	descBuffered  = desc("http_buffer_bytes", "Size of the files in which the bodies of requests and responses wait.")
	descOverflows = desc("http_buffer_overflows_total", "Times that a body met a limit of those files, so that its backend had to wait for the client.")
)

// requests collects the counts of the services that speak HTTP.
func (c *collector) requests(out page) {
	buffers := c.parts.Server.Buffers()
	out.gauge(descBuffered, float64(buffers.Bytes))
	out.counter(descOverflows, float64(buffers.Overflows))
	out.gauge(descCacheSize, float64(c.parts.Server.CacheBytes()))
	for app, o := range c.parts.Gates.Overloads(time.Now()) {
		out.gauge(descAtGate, float64(o.Waiting), app)
	}
	for app, ledger := range c.parts.Server.Retries().All() {
		out.counter(descRepeats, float64(ledger.Counts.Rescued.Load()), app, "rescued")
		out.counter(descRepeats, float64(ledger.Counts.InVain.Load()), app, "in_vain")
		out.counter(descMoved, float64(ledger.Counts.Moved.Load()), app)
	}
	for app, st := range c.parts.Server.Requests() {
		for i, count := range st.Classes {
			out.counter(descRequests, float64(count), app, strconv.Itoa(i+1)+"xx")
		}
		out.gauge(descQueued, float64(st.Waiting), app)
		out.gauge(descCancelled, float64(st.Cancelled), app)
		out.counter(descQueueTime, st.WaitedSeconds, app)
		out.counter(descRetries, float64(st.Retries), app)
		out.counter(descLimited, float64(st.Limited), app)
		out.counter(descReplays, float64(st.Replays), app)
		out.counter(descGuests, float64(st.Guests), app)
		out.counter(descGuestsReturned, float64(st.GuestsReturned), app)
		out.counter(descHosted, float64(st.Hosted), app)
		out.counter(descSilenceRepeats, float64(st.SilenceRepeats), app)
		out.counter(descGzipIn, float64(st.GzipIn), app)
		out.counter(descGzipOut, float64(st.GzipOut), app)
		out.counter(descCache, float64(st.CacheHits), app, "hit")
		out.counter(descCache, float64(st.CacheMisses), app, "miss")
		out.counter(descCache, float64(st.CacheStale), app, "stale")
		out.counter(descCacheSaved, float64(st.CacheSaved), app)
		out.counter(descHints, float64(st.Hints), app)
		out.histogram(descRequestTime, proxy.RequestBounds[:], st.Durations[:], st.DurationSum, app)
	}
}
