// Package disk has what the standard library lacks for files. It replaces them atomically (atomic.go), keeps those with
// secrets from other users than their owner and group (mode.go), and tells whether they have changed (watch.go).
package disk
