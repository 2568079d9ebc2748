package escrow

import "math"

// Load is the use of a backend with a hard limit, by all POPs.
type Load struct {
	Backend                      string
	Connections, Capacity, Limit float64
}

// Spread adds n rights to spare, distributed so that the backends would fill up to one level of load for their capacity.
func Spread(n float64, loads []Load, spare map[string]int64) {
	room := func(l Load, level float64) float64 { return max(0, min(level*l.Capacity, l.Limit)-l.Connections) }
	low, high := 0.0, 0.0
	for _, l := range loads {
		high = max(high, (l.Connections+n)/l.Capacity)
	}
	for range 40 {
		middle, sum := (low+high)/2, 0.0
		for _, l := range loads {
			sum += room(l, middle)
		}
		if sum < n {
			low = middle
		} else {
			high = middle
		}
	}
	carry := 0.5 // carries fractions of a right over, so that rounding does not change the sum
	for _, l := range loads {
		carry += room(l, high)
		whole := math.Floor(carry)
		carry -= whole
		spare[l.Backend] += int64(whole)
	}
}
