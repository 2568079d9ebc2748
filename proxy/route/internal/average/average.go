// Package average has the moving average of rates and loads.
package average

import "math"

// Moving is an exponentially weighted average over irregular intervals.
type Moving float64

// Add adds a value that has lasted for dt. Both times are in seconds.
func (m *Moving) Add(x, dt, timeConstant float64) {
	*m += Moving((x - float64(*m)) * -math.Expm1(-dt/timeConstant))
}
