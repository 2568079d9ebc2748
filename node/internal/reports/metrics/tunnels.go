package metrics

import "github.com/prometheus/client_golang/prometheus"

var (
	descTunnelConns = desc("tunnel_connections_total", "Client connections that this POP sent through another POP (out) or served for another POP (in).", "direction")
	descTunnelBytes = desc("tunnel_bytes_total", "Bytes of client connections between POPs: received from (in) and sent to (out) other POPs.", "direction")
)

// tunnels collects the metrics of connections through other POPs.
func (c *collector) tunnels(counter func(*prometheus.Desc, float64, ...string)) {
	st := c.parts.Tunnels.Stats()
	counter(descTunnelConns, float64(st.Opened), "out")
	counter(descTunnelConns, float64(st.Served), "in")
	counter(descTunnelBytes, float64(st.BytesIn), "in")
	counter(descTunnelBytes, float64(st.BytesOut), "out")
}
