package metrics

var (
	descWGUp        = desc("wg_up", "1 while the WireGuard overlay is configured without errors. Absent if the overlay is off.", "mode")
	descWGProblems  = desc("wg_problems", "Problems in the WireGuard overlay, such as an address conflict or a tunnel without a handshake.")
	descWGHandshake = desc("wg_last_handshake_timestamp_seconds", "Time of the last WireGuard handshake with the peer.", "peer", "kind")
	descWGBytes     = desc("wg_bytes_total", "Bytes through the WireGuard tunnel, by direction as seen from this POP.", "peer", "kind", "direction")
	descWGLoss      = desc("wg_echo_loss_ratio", "Share of the last 32 echo requests through the WireGuard tunnel that had no answer.", "peer", "kind")
	descWGRTT       = desc("wg_echo_seconds", "Round-trip time of the last answered echo request through the WireGuard tunnel.", "peer", "kind")
)

// overlay collects the metrics of this POP's tunnels.
func (c *collector) overlay(out page) {
	v, err := c.parts.Overlay.Status()
	if v.Mode == "off" {
		return
	}
	out.gauge(descWGUp, boolValue(err == nil && v.Error == "" && v.Mode != ""), v.Mode)
	out.gauge(descWGProblems, float64(len(v.Problems)))
	for _, p := range v.Peers {
		if len(p.AllowedIPs) == 0 {
			continue // an old or a next key of a POP, which has its tunnel under another key
		}
		if !p.Handshake.IsZero() {
			out.gauge(descWGHandshake, float64(p.Handshake.Unix()), p.Name, p.Kind)
		}
		out.counter(descWGBytes, float64(p.Received), p.Name, p.Kind, "in")
		out.counter(descWGBytes, float64(p.Sent), p.Name, p.Kind, "out")
		if p.Loss != nil {
			out.gauge(descWGLoss, *p.Loss, p.Name, p.Kind)
		}
		if p.RTT != nil {
			out.gauge(descWGRTT, *p.RTT/1e3, p.Name, p.Kind)
		}
	}
}
