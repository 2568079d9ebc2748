// Package same recognizes immutable values that were passed on unchanged, without reading them.
package same

// Slice reports whether a and b are the same elements in memory. Empty slices are the same.
func Slice[T any](a, b []T) bool { return len(a) == len(b) && (len(a) == 0 || &a[0] == &b[0]) }
