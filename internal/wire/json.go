package wire

// OrEmpty returns an empty slice instead of nil, which would be null in JSON.
func OrEmpty[T any](s []T) []T {
	if s == nil {
		return []T{}
	}
	return s
}
