//go:build !linux

package tempdir

// InMemory does nothing: TMPDIR stays as it is.
func InMemory() {}
