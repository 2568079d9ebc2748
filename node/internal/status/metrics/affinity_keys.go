package metrics

var (
	descKeys         = desc("affinity_keys", "Keys of --affinity-key that this POP knows a backend for. Expired keys count until the next cleanup.", "app")
	descKeyMoves     = desc("affinity_key_moves_total", "Affinity keys that this POP has given another backend.")
	descKeyReplaced  = desc("affinity_keys_replaced_total", "Affinity keys whose backend has changed by a message of another POP: that POP has moved the key, or has bound it first.")
	descKeyEvictions = desc("affinity_key_evictions_total", "Affinity keys that were dropped because the table was full; binding_max sets its size.")
	descKeyUnsent    = desc("affinity_keys_unsent_total", "New, moved or renewed affinity keys that were not sent to the other POPs, because too many were waiting.")
)

func (c *collector) affinityKeys(out page) {
	keys, counts := c.parts.Keys.Stats()
	for app, n := range keys {
		out.gauge(descKeys, float64(n), app)
	}
	out.counter(descKeyMoves, float64(counts.Moves))
	out.counter(descKeyReplaced, float64(counts.Replaced))
	out.counter(descKeyEvictions, float64(counts.Evictions))
	out.counter(descKeyUnsent, float64(counts.Unsent))
}
