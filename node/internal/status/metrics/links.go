package metrics

var (
	descLinkConns = desc("tunnel_connections_total", "Client connections that this POP sent through another POP (out) or served for another POP (in).", "direction")
	descLinkBytes = desc("tunnel_bytes_total", "Bytes of client connections between POPs: received from (in) and sent to (out) other POPs.", "direction")
)

// links collects the metrics of connections through other POPs.
func (c *collector) links(out page) {
	st := c.parts.Links.Stats()
	out.counter(descLinkConns, float64(st.Opened), "out")
	out.counter(descLinkConns, float64(st.Served), "in")
	out.counter(descLinkBytes, float64(st.BytesIn), "in")
	out.counter(descLinkBytes, float64(st.BytesOut), "out")
}
