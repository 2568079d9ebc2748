package metrics

var (
	descTunnelConns = desc("tunnel_connections_total", "Client connections that this POP sent through another POP (out) or served for another POP (in).", "direction")
	descTunnelBytes = desc("tunnel_bytes_total", "Bytes of client connections between POPs: received from (in) and sent to (out) other POPs.", "direction")
)

// tunnels collects the metrics of connections through other POPs.
func (c *collector) tunnels(out page) {
	st := c.parts.Tunnels.Stats()
	out.counter(descTunnelConns, float64(st.Opened), "out")
	out.counter(descTunnelConns, float64(st.Served), "in")
	out.counter(descTunnelBytes, float64(st.BytesIn), "in")
	out.counter(descTunnelBytes, float64(st.BytesOut), "out")
}
