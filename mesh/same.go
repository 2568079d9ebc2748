package mesh

// SameSlice reports whether a and b are the same elements in memory. Empty slices are the same.
func SameSlice[T any](a, b []T) bool { return len(a) == len(b) && (len(a) == 0 || &a[0] == &b[0]) }
