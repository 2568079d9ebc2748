package metrics

import "github.com/edgeproxy/edgeproxy/node/internal/dns/nameserver"

var (
	descDNS         = desc("dns_queries_total", "DNS queries answered, by protocol and rcode.", "proto", "rcode")
	descDNSDropped  = desc("dns_dropped_total", "Packets that the DNS server dropped because they were not queries.")
	descDNSLimited  = desc("dns_limited_total", "UDP DNS queries that got only a truncated (TC) answer, because their external network exceeded the rate limit.")
	descDNSPanics   = desc("dns_panics_total", "DNS queries that made the server panic, and were dropped.")
	descDNSDuration = desc("dns_answer_seconds", "Time from a DNS query to its answer, including forwarded queries.")
	descDNSConns    = desc("dns_connections", "TCP connections of DNS clients open now.")
	descDNSUnserved = desc("dns_unserved_total", "DNS answers that sent clients to POPs although no backend of the app could serve them.")
	descDNSForward  = desc("dns_forwarded_total", "DNS queries forwarded to other DNS servers, by whether a server answered.", "result")
)

// dns collects the metrics of the DNS server.
func (c *collector) dns(out page) {
	if c.parts.DNS == nil {
		return
	}
	st := c.parts.DNS.Stats()
	for _, a := range st.Answers {
		out.counter(descDNS, float64(a.N), a.Protocol, a.Rcode)
	}
	out.counter(descDNSDropped, float64(st.Dropped))
	out.counter(descDNSLimited, float64(st.Limited))
	out.counter(descDNSPanics, float64(st.Fell))
	out.gauge(descDNSConns, float64(st.Connections))
	if c.cfg.Forwards {
		out.counter(descDNSForward, float64(st.Forwarded[0]), "answered")
		out.counter(descDNSForward, float64(st.Forwarded[1]), "failed")
	}
	out.counter(descDNSUnserved, float64(c.parts.DNS.UnservedAnswers()))
	out.histogram(descDNSDuration, nameserver.Bounds[:], st.Took[:], st.TookSum)
}
