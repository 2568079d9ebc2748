//go:build !linux

package testkit

// TempDirInMemory does nothing: TMPDIR stays as it is.
func TempDirInMemory() {}
